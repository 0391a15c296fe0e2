"""Checks what users pass in: arguments and ACLs."""

"""Tests that a client works again after an operator has made a mistake and undone it.

Examples are a dropped password, a revoked grant and a closed ACL.
"""

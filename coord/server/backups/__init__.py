"""Backup files and followed backups: writing, checking, replaying and restoring them."""

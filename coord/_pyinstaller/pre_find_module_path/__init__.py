"""Hooks that run before PyInstaller searches for a module."""

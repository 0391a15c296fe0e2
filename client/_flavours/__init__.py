"""Runs the Trio client in a background thread, for programs with threads or asyncio."""

"""Plugins of pytest that select and seed the tests, and watch them for hangs, leaks and skips."""

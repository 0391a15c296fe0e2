"""Plugins of pytest that make every test repeatable, and watch it for hangs, leaks and skips."""

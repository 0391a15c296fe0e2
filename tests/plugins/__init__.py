"""Plugins of pytest that watch every test: for hangs, for leaks and for skips."""

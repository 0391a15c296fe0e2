"""The console: a page for people at the admin address, and the answers that the page fetches.

Every answer is bounded. This package has no I/O; `coord.tasks.console_site` does that.
"""

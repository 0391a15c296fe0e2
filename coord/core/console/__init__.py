"""The web console: a page at the admin address, and the JSON answers that the page fetches.

Every answer is bounded. This package has no I/O; `coord.server.driver.admin.console_site` does
that.
"""

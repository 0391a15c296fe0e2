"""A moment, as people read it."""

from datetime import UTC, datetime


def shown_time(time_ms: int) -> str:
    """Format a time in UTC."""
    return f"{datetime.fromtimestamp(time_ms // 1000, UTC):%Y-%m-%d %H:%M:%S} UTC"

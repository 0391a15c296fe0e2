"""The values of the setting `local_sessions`. Checking them needs none of a replica's code."""

from typing import Final

OFF: Final = "off"
UPGRADE: Final = "upgrade"
KEEP: Final = "keep"
MODES: Final = (OFF, UPGRADE, KEEP)
"""OFF: no session is local. UPGRADE: until it owns a znode. KEEP: for good; it may own nothing."""

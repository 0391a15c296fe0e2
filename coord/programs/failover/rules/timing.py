"""All durations of a sidecar, as shares of the session timeout T."""

from typing import Final

TIMEOUT_MIN_S: Final = 4
"""The least T. With less, a sidecar could not restart in time."""

GLANCE: Final = 0.02
"""The interval of looks at the clock, and of probes while a switch waits for a standby."""
CHECK_INTERVAL: Final = 0.1
"""The interval of probes, and the pause before a failed action is repeated."""
FOLLOW_INTERVAL: Final = 1.0
"""The pause between two successful runs of --follow."""
SHORT_LIMIT: Final = 0.25
"""The time limit of --check, --position and a write to coord."""
LONG_LIMIT: Final = 1.0
"""The time limit of the other hooks, and of an election's wait for other sidecars."""
LAG_MAX: Final = 0.5
"""How far a candidate may be behind the primary, and how long a switch waits for its standby."""
THIRD_VOTE: Final = 0.5
"""How long an election with voters waits for a voter that it does not need."""
FIRST_TRUST: Final = 0.6
"""How long a starting sidecar leaves its copy alone without coord: as long as a proof counts."""

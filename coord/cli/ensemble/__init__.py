"""`coord status`, `member`, `leader`, `settings` and `quorum`: inspect or change an ensemble."""

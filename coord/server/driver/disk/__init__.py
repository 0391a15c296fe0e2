"""A replica's work on disk: log flushes, checkpoints, snapshots, backups and its own history."""

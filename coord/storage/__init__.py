"""The log, the tree, snapshots and backups on disk. No other package uses LMDB."""

"""A replica's data folder, log and tree on disk. No other package uses LMDB."""

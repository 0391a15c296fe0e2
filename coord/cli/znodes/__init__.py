"""The commands that read and write znodes, such as `coord config` and `history`."""

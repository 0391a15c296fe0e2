"""The parts of `zk.config`: files as fields, the cache on disk, and the readers' reports."""

"""Tests of `zk.config` and `zk.typed`: files as fields, the cache file, and readers' reports."""

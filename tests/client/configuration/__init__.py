"""Tests of how `zk.config` maps files to fields, caches its settings, and reports its status."""

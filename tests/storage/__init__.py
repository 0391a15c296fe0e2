"""Tests of `coord.server.storage`, the log and tree on disk, also under power cuts and damage."""

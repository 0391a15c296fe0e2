"""Tests of `coord.storage`, the log and tree on disk, also under power cuts and corruption."""

"""Tests of shards, work queues, barriers and groups, and of what all recipes promise."""

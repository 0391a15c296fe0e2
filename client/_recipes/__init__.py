"""Recipes beside the locks: shards, work queues, barriers, groups and values."""

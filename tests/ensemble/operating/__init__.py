"""Tests of operating real replicas: installation, backups, monitoring, changes and upgrades."""

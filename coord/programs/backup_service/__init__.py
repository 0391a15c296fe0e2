"""Takes backups from a running ensemble, once or continuously."""

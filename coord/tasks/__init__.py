"""Only for running replicas of release 0.3. The code is in `coord.driver`."""

"""The drivers of `coord failover`, beside real servers of their services."""

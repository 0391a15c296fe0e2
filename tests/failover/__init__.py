"""Tests of `coord failover`."""

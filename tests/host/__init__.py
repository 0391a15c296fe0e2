"""Tests of `coord.host`: clocks, DNS, memory limits, PEM files and TCP on the local machine."""

"""Tests of `coord.base.host`: clocks, DNS, memory limits, PEM files and TCP on this machine."""

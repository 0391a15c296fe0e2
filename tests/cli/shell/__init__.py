"""Tests of `coord shell`, the equivalent of zkCli.sh, against the fake ensemble."""

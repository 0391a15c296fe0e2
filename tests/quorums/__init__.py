"""Tests of `coord.quorums`: the texts of quorum systems, their safety, and tolerated failures."""

"""Tests of `coord.core.quorums`: quorum systems, their texts and safety, and tolerated failures."""

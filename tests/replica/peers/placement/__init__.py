"""Tests of automatic leader placement, by preferred sites, round trips and packet loss."""

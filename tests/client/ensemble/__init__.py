"""Tests of how a client follows the ensemble's list of members."""

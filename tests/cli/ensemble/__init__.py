"""Tests of the commands that inspect and change an ensemble: status, member, quorum, user."""

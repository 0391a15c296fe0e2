"""Tests of the writes that recipes share: exactly-once updates, and errors of transactions."""

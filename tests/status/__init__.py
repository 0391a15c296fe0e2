"""Tests of `coord.status`: metrics, four-letter words, the event log and `coord status`."""

"""Tests of `coord.core.status`: metrics, four-letter words, the event log and `coord status`."""

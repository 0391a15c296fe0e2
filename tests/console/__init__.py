"""Tests of `coord.console`: the web console's answers, on replicas in memory."""

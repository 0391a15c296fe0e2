"""Tests of `coord.core.console`: the web console's answers, on replicas in memory."""

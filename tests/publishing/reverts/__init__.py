"""Tests of `coord.publishing.reverts`: undoing a published change to a configuration."""

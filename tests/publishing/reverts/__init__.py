"""Tests of `coord.programs.publishing.reverts`: undoing a published change to a configuration."""

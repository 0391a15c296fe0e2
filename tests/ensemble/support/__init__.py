"""What the tests with real processes share: ensembles, client programs and their checks."""

"""What tests and benchmarks share: real processes, a raw client, plugins of pytest, episodes."""

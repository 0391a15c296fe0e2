"""Tests of the client's lowest layer: the socket poller, background tasks and TLS records."""

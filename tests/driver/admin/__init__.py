"""Tests of a replica's admin address: the HTTP server, and the web console's I/O."""

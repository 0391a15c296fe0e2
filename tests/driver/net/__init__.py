"""Tests of a replica's sockets: listeners, TLS, client connections and links to peers."""

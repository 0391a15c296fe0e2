"""A replica's I/O: its loop, sockets, TLS, disk threads and periodic checks."""

"""A replica's sockets: listening, TLS, client connections, and links to other replicas."""

"""One connection to a server: choosing the server, pinging it, and matching its replies."""

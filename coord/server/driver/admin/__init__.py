"""The admin address: its HTTP server, and the I/O of the web console."""

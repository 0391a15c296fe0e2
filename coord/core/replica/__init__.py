"""A replica's logic, without I/O: it serves clients, and passes their writes through consensus."""

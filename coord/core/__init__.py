"""What a replica decides. Nothing here has I/O, a clock or chance."""

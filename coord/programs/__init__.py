"""What runs beside an ensemble, as its client. `cli` gives each one a command."""

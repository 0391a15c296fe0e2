"""The commands `coord lock`, `elect`, `locks` and `unlock`."""

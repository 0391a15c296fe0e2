"""What all layers use: errors, the client's own settings, results, and instruments."""

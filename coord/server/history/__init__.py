"""Past versions of znodes, from a replica's own history or from `coord backup --follow`."""

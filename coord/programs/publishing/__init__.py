"""The writes behind `coord config` and a revert, planned first so that the user can review them."""

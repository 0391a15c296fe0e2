"""The writes of recipes: transactions, and writes that are applied exactly once."""

"""A replica's reports for people and for monitoring. They only read its state."""

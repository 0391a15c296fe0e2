"""Tasks and time: how tasks start and wait, what runs without one, how long a session is sure."""

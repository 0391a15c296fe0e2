"""Tests of the HTTP gateway (`coord http`), run in threads against an in-memory ensemble."""

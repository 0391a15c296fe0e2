"""Tests of the commands that set up and run replicas: `coord serve`, `dev` and `init`."""

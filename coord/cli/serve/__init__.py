"""`coord serve`, `dev`, `init` and `entrypoint`: the commands that set up and run replicas."""

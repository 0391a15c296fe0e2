"""`coord lock`, `elect` and `watch`: the commands that stay connected and run a user's command."""

"""The client's part in its process: exit, forks, and worker threads."""

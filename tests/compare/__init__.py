"""A tool that checks that the work tree behaves like a git revision, by comparing traces."""

"""Imitates macOS or Windows on Linux, by hiding from coord what that system lacks (`--like`)."""

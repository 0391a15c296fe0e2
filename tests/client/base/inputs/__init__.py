"""Tests of how the client checks its arguments: ACLs, paths, flags and callbacks."""

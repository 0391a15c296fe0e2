"""Tests of TLS, logins, users and grants with real replicas."""

"""Tests of the commands that read and write znodes: put, get, watch, config and history."""

"""Tests of the mirror: the consistent local copy of a subtree behind caches and tree watches."""

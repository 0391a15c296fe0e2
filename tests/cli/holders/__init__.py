"""Tests of finding a lock's holders and evicting them, for `coord locks`, `unlock` and `rm`."""

"""Tests of `coord.wire.locks`: how holders and waiters are recognised from a lock's znodes."""

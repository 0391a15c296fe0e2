"""Tests of `coord.base.wire.locks`: how holders and waiters are recognised from a lock's znodes."""

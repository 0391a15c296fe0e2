"""An epoch belongs to one replica, so two leaders never share one."""

from hypothesis import given
from hypothesis import strategies as st

from coord.core.consensus.epochs import REPLICA_MAX, epoch_above, make_epoch, owner_of

REPLICAS = st.integers(1, REPLICA_MAX)


@given(st.integers(0, 2**40), REPLICAS, REPLICAS)
def test_each_replica_owns_an_epoch_above_any_that_it_has_seen(number, other, own):
    seen = make_epoch(number, other)
    above = epoch_above(seen, own)
    assert above > seen
    assert (owner_of(seen), owner_of(above)) == (other, own)

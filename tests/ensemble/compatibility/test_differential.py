"""coord answers random requests as a real ZooKeeper does.

The comparison leaves out ids, times and the differences that the manual lists.
"""

import pytest

from tests.ensemble.conftest import require_zookeeper
from tests.ensemble.support.differential import DOCUMENTED, beside_zookeeper, run
from tests.support.pages import page


@pytest.fixture(scope="module")
def addresses(tmp_path_factory):
    """The addresses of a coord and a ZooKeeper that no other test uses.

    If another test's session ended during a comparison, that would consume a zxid.
    """
    require_zookeeper()
    with beside_zookeeper(tmp_path_factory.mktemp("differential")) as (_, _, found):
        yield found


@pytest.mark.parametrize("seed", range(1, 5))
def test_random_requests_get_the_replies_that_zookeeper_gives(addresses, seed):
    run(addresses, seed, 600)


def test_each_exception_to_the_comparison_is_documented():
    assert [each for each in DOCUMENTED if each not in page("moving/differences")] == []

'''The test kit: an ensemble of coord in memory, for testing programs that use `client`.

It runs the real replicas (consensus, state, operations, sessions) and the real client, without
sockets, files, threads or other processes, on Trio's clock. The autojump clock skips the time in
which all tasks wait: a session of 30 s expires within milliseconds. One seed always gives the same
run; another seed gives other elections, delays and orders of tasks.

    import pytest
    import trio
    from coord import client

    pytest_plugins = ["coord.client.testing.pytest_plugin"]  # in conftest.py, for all tests


    async def test_a_lock_goes_to_the_next_when_its_holder_is_cut_off(servers):
        """The session lasts 30 s; this test takes some milliseconds."""
        ended = []

        async def work(zk):
            try:
                async with zk.lock("/locks/nightly"):
                    servers.partition(zk)
                    await trio.sleep_forever()
            finally:
                ended.append(trio.current_time())

        async with servers.connect(session_timeout=30) as mine, servers.connect() as other:
            with pytest.raises(client.LockLost):
                await work(mine)
            async with other.lock("/locks/nightly"):
                assert ended[0] < trio.current_time()
            servers.heal(mine)
            await mine.sync()

A test controls the ensemble through the methods of `Ensemble`:

    connect                           a client that the other methods can name
    intercept                         the clients of the code under test come here
    expire                            its session ends at the servers
    crash                             its process dies
    partition, cut, heal              who reaches whom
    disconnect                        connections break
    drop_next_reply, drop_next_request, ignore_next_request, refuse_next
                                      faults of single requests
    pause, resume, stop, start, restart
                                      faults of replicas
    leader, elected, requests         the state of the ensemble

Settings need no ensemble: `override` sets them, and `load_config` reads them from a folder.

Without pytest: `trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))`, and in `main`
`async with client.testing.ensemble() as servers`. A program under test that hangs lets the clock
run for ever: give every test a `trio.fail_after`, as the fixture does.

The replicas use realistic timeouts: a session lasts 4 to 40 s, and a lost leader is noticed after
about 1 s. The kit has no disks that lose data, and no snapshots, TLS, SASL or four-letter words.
'''

from coord.client._flavours.late_loading import refuse_after_upgrade

refuse_after_upgrade()

from coord.client._base.public_names import publish_in  # noqa: E402
from coord.client.testing.folders import load_config  # noqa: E402
from coord.client.testing.overrides import override  # noqa: E402
from coord.client.testing.servers import Ensemble, ensemble  # noqa: E402

__all__ = ["Ensemble", "ensemble", "load_config", "override"]

publish_in(__name__, map(globals().get, __all__))

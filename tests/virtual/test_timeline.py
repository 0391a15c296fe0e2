"""Virtual time, and channels that deliver in order."""

from coord.core.virtual.timeline import OrderedChannel, Timeline


def test_a_run_includes_the_events_of_its_last_moment():
    timeline, ran = Timeline(), []
    for time in (11, 10):
        timeline.at(time, ran.append, time)
    assert not timeline.run(10, lambda: False)
    assert (ran, timeline.now) == ([10], 10)


def test_nothing_overtakes_in_a_channel():
    timeline, arrived = Timeline(), []
    channel = OrderedChannel(timeline)
    for delay in (5, 1):
        channel.carry(delay, arrived.append, delay)
    timeline.run(10, lambda: False)
    assert arrived == [5, 1]

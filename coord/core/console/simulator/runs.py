"""Runs the simulation that a URL's query describes, and returns its recording to the page.

Nothing is kept between requests. Each one runs its scenario from time 0, so equal URLs give equal
runs, on every replica. The limits below bound the work of one request.
"""

import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from math import comb
from typing import Any, Final

import attrs

from coord.core.console.answers import NotShownError, Steps
from coord.core.console.simulator.simulation import VERBS, Draw, SimulatedVoters
from coord.core.console.simulator.stories import STORIES, Script, SimulatedStory, StoryStop
from coord.core.quorums import QuorumError, parse
from coord.core.quorums.expression import Expression, replicas_of
from coord.core.quorums.intersection import minimal_quorums

VOTERS_MAX: Final = 9
QUORUMS_LENGTH_MAX: Final = 200
ACTS_MAX: Final = 100
RUN_MS_MAX: Final = 20_000
"""The page takes 7 minutes to show a quiet run of this length, and longer for a busy one."""
EVENTS_AT_ONCE: Final = 8
"""A run yields to other work after this many events, which take about 1 ms."""
QUORUMS_SHOWN: Final = 9
_ACT: Final = re.compile(rf"([0-9]{{1,9}})({'|'.join(VERBS)})([1-9])")


class Simulator:
    """Answers the page's requests for runs."""

    def __init__(self, chance: Callable[[int], Draw]) -> None:
        """`chance` makes a source of random numbers from a seed."""
        self._chance = chance

    def answer(self, query: Mapping[str, str]) -> Steps:
        """Run a `story`, or `voters`, `quorums`, `seed` and the acts in `do`, `until` a time.

        `do=300kill2_450write1` kills replica 2 after 300 ms, and writes at replica 1 after 450 ms.
        """
        story = _story(query)
        until_ms = _number(query, "until", 0, 0, RUN_MS_MAX)
        try:
            return (yield from self._record(story, until_ms))
        except QuorumError as error:
            raise NotShownError(400, str(error)) from None
        except Exception as error:  # a fault in a simulated replica must not end the real one
            raise NotShownError(
                500,
                "the simulation has failed, which harms no real replica; report this bug in coord"
                f" with the page's link: {error!r}",
            ) from error

    def _record(self, story: SimulatedStory, until_ms: int) -> Steps:
        system = parse(story.quorums, range(1, story.voters + 1))
        sides = {
            "write": system.replicates,
            "election": system.elects,
            "fast": system.replicates_fast,
        }
        needs = {}
        for name, side in sides.items():
            yield
            needs[name] = None if side is None else _needed(side, story.voters)
        run = SimulatedVoters(story.voters, story.quorums, self._chance(story.seed))
        stops: list[dict[str, Any]] = []
        yield from run.boot()
        for count, is_act in enumerate(_play(run, story.script(run), until_ms, stops)):
            if is_act or count % EVENTS_AT_ONCE == 0:
                yield
        flights = []
        for count, flight in enumerate(run.recording.flights):
            flights.append(attrs.astuple(flight, recurse=False))
            if count % 200 == 0:
                yield
        return {
            "stories": {name: each.title for name, each in STORIES.items()},
            "scenario": {"voters": story.voters, "quorums": story.quorums, "seed": story.seed},
            "needs": needs,
            "until": run.now_ms,
            "until_max": RUN_MS_MAX,
            "acts": run.acts,
            "stops": stops,
            "flights": flights,
            "changes": run.recording.changes,
            "sentences": run.recording.sentences,
        }


def _play(
    run: SimulatedVoters, script: Script, until_ms: int, stops: list[dict[str, Any]]
) -> Iterator[bool | None]:
    """Follow a script, and run on until a time. Yield None per event, True per script item."""
    for cue in script:
        yield True
        if isinstance(cue, StoryStop):
            stops.append({"at": run.now_ms, **attrs.asdict(cue)})
            yield from run.advance()  # the next act must not show at this stop
            continue
        while not cue():
            if run.now_ms >= RUN_MS_MAX:
                raise TimeoutError(
                    f"the simulated scenario has not ended within {RUN_MS_MAX} simulated ms: report"
                    " this bug in coord"
                )
            yield from run.advance()
    while run.now_ms < until_ms:
        yield from run.advance()
        if run.now_ms % 100 == 0:  # yield even if all replicas are down and no event occurs
            yield True


def _story(query: Mapping[str, str]) -> SimulatedStory:
    if "story" in query:
        if query["story"] not in STORIES:
            raise NotShownError(
                400, f"story must be one of {', '.join(STORIES)}, not {query['story'][:40]!r}"
            )
        return STORIES[query["story"]]
    voters = _number(query, "voters", 5, 1, VOTERS_MAX)
    quorums = query.get("quorums", "majority")
    if len(quorums) > QUORUMS_LENGTH_MAX:
        raise NotShownError(
            400, f"quorums may have at most {QUORUMS_LENGTH_MAX} characters, not {len(quorums)}"
        )
    acts = _acts(query.get("do", ""), voters)

    def script(run: SimulatedVoters) -> Script:
        for at_ms, verb, number in acts:
            yield run.after(at_ms - run.now_ms)
            run.do(verb, number)

    return SimulatedStory("", voters, quorums, _number(query, "seed", 1, 0, 999_999_999), script)


def _acts(text: str, voters: int) -> list[tuple[int, str, int]]:
    words = text.split("_", ACTS_MAX) if text else []
    if len(words) > ACTS_MAX:
        raise NotShownError(400, f"a run may have at most {ACTS_MAX} actions: begin a new run")
    acts: list[tuple[int, str, int]] = []
    for word in words:
        if (found := _ACT.fullmatch(word)) is None or int(found[3]) > voters:
            form = f"a time in ms, one of {', '.join(VERBS)}, and a replica from 1 to {voters}"
            raise NotShownError(
                400, f"{word[:40]!r} is not an action: write {form}, as in 300kill1"
            )
        if not (acts[-1][0] if acts else 0) <= int(found[1]) <= RUN_MS_MAX:
            raise NotShownError(
                400,
                f"a simulation's actions must be in the order of their times, up to {RUN_MS_MAX}"
                f" ms: move or remove {word!r}",
            )
        acts.append((int(found[1]), found[2], int(found[3])))
    return acts


def _number(query: Mapping[str, str], name: str, default: int, least: int, most: int) -> int:
    text = query.get(name, str(default))
    if not (re.fullmatch("[0-9]{1,9}", text) and least <= int(text) <= most):
        raise NotShownError(
            400, f"{name} must be a number from {least} to {most}, not {text[:40]!r}"
        )
    return int(text)


def _in_words(quorum: Sequence[int]) -> str:
    *others, last = map(str, quorum)
    return f"({', '.join(others)} and {last})" if others else last


def _needed(side: Expression, voters: int) -> dict[str, Any]:
    """Return the minimal quorums for writes, elections or fast writes, as sets and in words."""
    sets = sorted(map(replicas_of, minimal_quorums(side)), key=lambda each: (len(each), each))
    size = len(sets[0])
    if size == len(sets[-1]) and len(sets) == comb(voters, size):
        return {"sets": sets, "text": f"{'all' if size == voters else f'any {size} of'} {voters}"}
    text = " or ".join(map(_in_words, sets[:QUORUMS_SHOWN]))
    more = len(sets) - QUORUMS_SHOWN
    return {"sets": sets, "text": f"{text} or one of {more} more" if more > 0 else text}

"""Known bugs in changes of members, quorums and disks, which the simulation must detect.

One of them, `elections_by_the_new_quorums`, has a scripted test instead.
"""

import pytest

from coord.core.consensus import checks, configuration_log
from coord.core.consensus.configuration_log import ConfigurationLog
from coord.core.consensus.membership import Electorate, Membership


def no_joint_phase(patch: pytest.MonkeyPatch) -> None:
    """Bug: the newest configuration alone is in force as soon as it is in the log.

    Until it is committed, quorums of the old configuration must be needed too (joint consensus).
    """
    patch.setattr(configuration_log, "in_force", lambda newest, is_committed: (newest,))


def elections_by_the_new_quorums(patch: pytest.MonkeyPatch) -> None:
    """Bug: during a change, an election needs a quorum of only the new configuration.

    No seeds are searched for it: `tests.consensus.test_reconfiguration` scripts what it needs.
    """
    _judge_by_the_newest(patch, "promise_suffices")


def commits_by_the_new_quorums(patch: pytest.MonkeyPatch) -> None:
    _judge_by_the_newest(patch, "commit_reaches")


def reads_confirmed_by_the_new_quorums(patch: pytest.MonkeyPatch) -> None:
    _judge_by_the_newest(patch, "read_confirmation_reaches")


def a_candidate_judges_by_its_own_log(patch: pytest.MonkeyPatch) -> None:
    """Bug: a candidate counts its election quorum by the configuration in its own log.

    It must use the configuration of the most up-to-date log among the replicas that have promised
    to follow it, which may name other voters.
    """
    patch.setattr(ConfigurationLog, "in_force_after", lambda known, *_: known.in_force)


def a_new_disk_counts_as_the_old_one(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(Electorate, "counts", lambda voters, disk: disk[0] in voters.voters)


def changes_that_overlap(patch: pytest.MonkeyPatch) -> None:
    """Bug: the next change of configuration is proposed before the last one is committed."""
    patch.setattr(ConfigurationLog, "may_change", property(lambda _log: True))
    patch.setattr(configuration_log, "require", lambda _condition, _rule: None)


def who_joins_takes_itself_for_removed(patch: pytest.MonkeyPatch) -> None:
    """Bug: a joining replica believes that it was removed, on reading an older configuration."""
    patch.setattr(ConfigurationLog, "has_named", lambda _log, _replica: True)


def _judge_by_the_newest(patch: pytest.MonkeyPatch, check: str) -> None:
    """Patch the quorum check `check` so that it considers only the newest configuration."""
    kept = getattr(checks, check)
    patch.setattr(checks, check, lambda membership, told: kept(_newest_of(membership), told))


def _newest_of(membership: Membership) -> Membership:
    newest = object.__new__(Membership)
    vars(newest).update(vars(membership))
    newest.electorates = membership.electorates[-1:]
    return newest

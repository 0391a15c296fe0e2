"""The bugs of the bank are found; `python -m tests.simulation.bank` tells where and how."""

import pytest

from tests.simulation.bank import (
    access,
    changes,
    client,
    disks,
    liveness,
    quorums,
    replicas,
    requests,
    reservations,
    sessions,
    shards,
    storage,
)
from tests.simulation.bank.hunt import BANK, OF_LIBRARY_RUNS, hunt
from tests.simulation.device import needs_device

FIRST_SEED = {
    quorums.election_quorum_one_short: 1003,
    quorums.election_quorums_replicate: 1,
    quorums.replication_quorum_of_those_in_contact: 1,
    quorums.a_follower_counts_what_it_has_not_stored: 1,
    quorums.epochs_that_nobody_owns: 49,
    quorums.a_wiped_replica_votes: 226,
    quorums.reads_confirmed_without_asking_anybody: 5017,
    quorums.reads_confirmed_by_a_majority: 60,
    changes.no_joint_phase: 8,
    changes.commits_by_the_new_quorums: 8,
    changes.reads_confirmed_by_the_new_quorums: 1690,
    changes.a_candidate_judges_by_its_own_log: 2543,
    changes.a_new_disk_counts_as_the_old_one: 30,
    changes.changes_that_overlap: 82,
    changes.who_joins_takes_itself_for_removed: 502,
    disks.writes_are_reported_durable_while_in_flight: 1,
    disks.current_epoch_before_the_history: 8,
    disks.uncommitted_tail_applied_at_restart: 9,
    disks.damaged_entries_taken_for_missing: 217,
    disks.histories_compared_by_the_last_entry: 5,
    disks.promises_tell_of_uncommitted_entries_only: 1020,
    replicas.a_batch_is_applied_twice: 1,
    replicas.a_write_under_an_old_attachment_is_applied: 16,
    replicas.an_expiry_ends_whatever_attachment_there_is: 801,
    replicas.who_comes_back_gets_no_new_time: 5021,
    replicas.a_leader_takes_its_own_pause_for_silence: 696,
    replicas.a_deposed_leader_gives_leases: 5,
    replicas.a_watch_event_after_the_reply: 9,
    replicas.a_watch_event_is_dropped: 9,
    replicas.watches_set_again_from_now_on: 11,
    replicas.a_snapshot_installed_under_live_watches: 317,
    replicas.a_childs_acl_says_who_hears_of_its_parent: 25,
    replicas.a_hello_counts_that_was_overtaken: 1025,
    replicas.the_end_of_a_session_is_seen_in_slices: 42,
    replicas.expired_is_said_before_the_sweep: 8,
    replicas.a_write_meets_what_a_sweep_has_left: 8,
    sessions.a_late_handshake_silences_a_lagging_replica: 89,
    sessions.connections_outlive_a_pause_without_a_lease: 2,
    access.one_replica_skips_the_check_of_writes: 6,
    access.one_replica_skips_the_check_of_reads: 6,
    access.a_watch_outlives_its_grant: 6,
    access.a_removal_ends_sessions_at_once: 6,
    access.a_removal_passes_a_lock_on_at_once: 140,
    storage.a_received_tree_is_named_before_its_flush: 892,
    shards.a_hand_over_releases_before_the_work_ends: 1,
    shards.a_lost_shard_is_not_taken_again: 11,
    liveness.near_replicas_that_refuse_win_each_race: 29,
    liveness.a_replica_that_is_far_behind_keeps_its_clients: 108,
    liveness.no_ping_is_a_proof: 53,
    liveness.a_throttled_client_is_not_read_from: 194,
    liveness.the_loop_waits_for_the_disk: 50,
    liveness.a_drain_shuts_holders_out_first: 66,
    liveness.each_new_link_repeats_the_unechoed_sessions: 815,
    liveness.a_lost_quorum_restarts_all_timeouts: 73,
    client.an_export_leaves_the_lifeline_armed: 148,
    client.a_lease_counts_from_the_reply: 71,
    client.a_waiter_does_not_watch_its_own_znodes: 103,
    client.an_unsent_release_counts_as_a_holder: 2,
    client.a_second_try_does_not_wait_for_the_connection: 2,
    client.a_cache_misses_a_gap: 16,
    client.a_guard_guards_nothing: 300,
    client.the_close_of_a_proxy_is_trusted: 48,
    client.a_write_whose_reply_is_lost_is_repeated: 265,
    reservations.a_withdrawal_ends_a_waiter_that_came_back: 32,
    reservations.a_ticket_admits_two_blocks: 12,
    requests.a_request_is_answered_while_a_window_is_open: 3,
    requests.any_two_replicas_confirm_a_read: 44,
    requests.a_request_confirms_later_reads: 5,
    client.a_put_whose_reply_is_lost_counts_as_done: 514,
}
"""The seed at which each search starts, chosen so that it finds the bug quickly; by default 0.

After a protocol change, find new seeds with `python -m tests.simulation.bank --bugs NAME`.
"""


def test_the_bank_lists_every_bug_of_its_modules():
    assert set(FIRST_SEED) < set(BANK)


CASES = [pytest.param(bug, marks=needs_device if bug in OF_LIBRARY_RUNS else ()) for bug in BANK]


@pytest.mark.parametrize("bug", CASES, ids=lambda bug: bug.__name__)
def test_a_known_bug_is_found(bug):
    """A rule broken in the real code is seen by what watches the simulation."""
    first = FIRST_SEED.get(bug, 0)
    found = hunt(bug, range(first, first + 500), seconds_max=120.0)
    print(found)
    assert found is not None

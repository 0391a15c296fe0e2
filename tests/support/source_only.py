"""The tests of the client and the simulation that COORD_TEST_COMPILED=1 omits.

Most of them patch a method or a constant, list an object's fields, or need source text, stack
frames or weak references. Compiled code supports none of these. The others compare a run of the
sources with a compiled run. A test is listed by a prefix of its name.
"""

SOURCE_ONLY_FILES = (
    "flavours/test_stubs.py",
    "base/inputs/test_acls.py",
    "test_documentation.py",
    "test_documented_errors.py",
)
SOURCE_ONLY_TESTS = (
    "flavours/test_blocking.py::test_the_lock_is_free_after_an_interrupt_at_any_point",
    "flavours/test_blocking.py::test_an_entry_is_not_done_when_an_interrupt_comes_around_its_body",
    "flavours/test_exit_and_fork.py::test_a_fork_connects_while_another_thread",
    "flavours/test_exit_and_fork.py::test_a_thread_that_has_paused_at_exit_begins_no_body",
    "flavours/test_exit_and_fork.py::test_on_lost_runs_in_the_ending_thread",
    "flavours/test_lock_blocks.py::test_a_block_is_freed_without_the_garbage_collector",
    "flavours/test_threads.py::test_a_lock_leaves_nothing_to_the_garbage_collector",
    "watches/test_changes.py::test_an_older_replica_is_never_sent_the_request",
    "test_episodes.py::test_a_client_is_as_new_after",
)
SOURCE_ONLY_SIMULATIONS = (
    "bank/test_bank.py",
    # These compare a run of the sources with a run of the compiled modules in a subprocess.
    "test_seeds.py::test_a_seeds_trace_is_independent_of_the_hash_seed_and_of_compilation",
    "test_seeds.py::test_a_run_with_real_storage_and_trio_and_asyncio_clients_replays_exactly",
    "test_seeds.py::test_a_run_on_simulated_tcp_replays_exactly",
)
SOURCE_ONLY = (
    *(f"tests/client/{test}" for test in SOURCE_ONLY_FILES + SOURCE_ONLY_TESTS),
    *(f"tests/simulation/{test}" for test in SOURCE_ONLY_SIMULATIONS),
)


def needs_sources(test: str) -> bool:
    return test.startswith(SOURCE_ONLY)

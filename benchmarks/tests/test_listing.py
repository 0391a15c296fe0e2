"""`python -m benchmarks` says what each benchmark measures."""

import re

from benchmarks.__main__ import all_benchmarks, main


def test_each_benchmark_is_listed_with_a_whole_sentence(capsys):
    assert main([]) == 0
    _usage, _, *lines = capsys.readouterr().out.splitlines()
    assert [line.split()[0] for line in lines] == list(all_benchmarks())
    assert [line for line in lines if not re.fullmatch(r"\w+  +\S.*\.", line)] == []


def test_an_unknown_name_gives_status_2_and_the_list(capsys):
    assert main(["load"]) == 2  # a module without a `main`
    printed = capsys.readouterr().err
    assert "There is no benchmark 'load'." in printed
    assert "\nstorage  " in printed

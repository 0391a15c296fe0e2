"""The lists of faults are up to date."""

from tests.faults.catalog import defines_a_function, listed_faults


def test_each_old_text_matches_once_and_each_named_test_exists():
    problems = [f"{x.module}: {x.what} {y}" for x in listed_faults() for y in x.problems()]
    assert problems == []


def test_a_module_needs_a_fault_only_if_it_defines_a_function():
    assert defines_a_function(b"def f(): pass")
    assert defines_a_function(b"class C:\n    async def f(self): pass")
    assert not defines_a_function(b'"""An example: async def f(): pass"""')

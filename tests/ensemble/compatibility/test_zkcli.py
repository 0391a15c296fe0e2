"""zkCli.sh of the Debian package works: the shell that ZooKeeper's users know."""

from tests.ensemble.support.zkcli import compare, needs_zkcli


@needs_zkcli
def test_each_command_of_coord_shell_behaves_as_in_zkcli(coord):
    theirs, ours, their_tree, our_tree = compare(coord.hosts)
    assert ours == theirs
    assert our_tree == their_tree

"""zkCli.sh of the Debian package works: the shell that ZooKeeper's users know."""

from tests.ensemble.zkcli import compare, needs_zkcli


@needs_zkcli
def test_coord_shell_means_by_every_command_what_zkcli_means(coord):
    theirs, ours, their_tree, our_tree = compare(coord.hosts)
    assert ours == theirs
    assert our_tree == their_tree

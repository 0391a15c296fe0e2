"""The tests of coord, with a package for each subject. tests/README.md is the map."""

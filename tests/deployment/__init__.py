"""Tests of the files that `coord init` writes for Compose and Kubernetes."""

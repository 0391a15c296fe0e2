"""Checks on real systems, run before a release with `python -m tests.machines`.

They use a virtual machine, the container image, a Kubernetes cluster, Java's products, and Wine.
"""

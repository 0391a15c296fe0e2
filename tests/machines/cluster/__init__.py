"""A Kubernetes cluster in namespaces of one machine, and the scenarios that run on it.

The control plane is real. `standin` replaces the kubelet, the network and the volumes.
"""

"""Stands in for the kubelet, kube-proxy, a network plugin and a provisioner of volumes."""

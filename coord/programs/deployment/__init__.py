"""The files that `coord init` writes for hosts, Compose, Kubernetes and Prometheus."""

# TLS, closed access, history and backups, for a new ensemble: an open one's volumes are refused.
# `coord init --kubernetes NAMESPACE` makes the Secrets, and the ConfigMap `coord-authority`.
resources: [../open, backups.yaml]
patches:
  - path: settings.yaml
  - path: replicas.yaml
  - path: gateways.yaml

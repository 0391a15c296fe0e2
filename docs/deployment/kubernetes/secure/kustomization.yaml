# TLS, closed access, history and backups, for a NEW ensemble: on old volumes, access stays open.
# `coord init --kubernetes NAMESPACE` makes the Secrets, and the ConfigMap `coord-authority`.
resources: [../open, backups.yaml]
patches:
  - path: settings.yaml
  - path: replicas.yaml
  - path: gateways.yaml

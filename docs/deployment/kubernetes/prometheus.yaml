# Add this to the configuration of your Prometheus. The alerts need these job names.
# For a second ensemble, copy both jobs, and append a suffix such as `_staging` to their names.
# Prometheus must run in the namespace `monitoring`, which the NetworkPolicy `coord` admits,
# and needs the right to list and watch the ensemble's pods.
# If the ensemble's namespace is not `coord`, change it in both `namespaces` and in `server_name`.
rule_files: [alerts.yaml] # a copy of docs/deployment/alerts.yaml
scrape_configs:
  # The replicas also report on the backups and their rehearsals.
  - job_name: coord
    kubernetes_sd_configs:
      - role: pod
        namespaces: {names: [coord]}
    relabel_configs:
      - source_labels: [__meta_kubernetes_pod_label_app, __meta_kubernetes_pod_container_port_name]
        regex: coord;admin
        action: keep
      - source_labels: [__meta_kubernetes_pod_name]
        target_label: instance
      # CoordBackupMissing needs this label. Remove it if you run no `coord-backup`, as in the open ensemble.
      - target_label: backup
        replacement: followed

  - job_name: coord-http
    # For an open ensemble, remove `scheme` and `tls_config`.
    scheme: https
    tls_config:
      ca_file: http-authority.pem # a copy from the folder coord-ensemble
      server_name: coord-http.coord.svc # the certificate has no pod's address
    kubernetes_sd_configs:
      - role: pod
        namespaces: {names: [coord]}
    relabel_configs:
      - source_labels: [__meta_kubernetes_pod_label_app, __meta_kubernetes_pod_container_port_name]
        regex: coord-http;http
        action: keep
      # A pod that its node has ended stays listed beside its replacement.
      - source_labels: [__meta_kubernetes_pod_phase]
        regex: Failed|Succeeded
        action: drop
      - source_labels: [__meta_kubernetes_pod_name]
        target_label: instance

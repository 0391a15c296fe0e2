# Three replicas and two gateways, without TLS or users. ../../kubernetes.yaml is made of these files.
resources: [replicas.yaml, gateways.yaml]

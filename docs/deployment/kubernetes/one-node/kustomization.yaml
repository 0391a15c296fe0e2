# Lets the replicas share a node, so they fail together. Uses an image that the node already has.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: {kind: StatefulSet}
    patch: |
      - {op: remove, path: /spec/template/spec/affinity}
  - target: {kind: StatefulSet|Deployment}
    patch: |
      - {op: add, path: /spec/template/spec/containers/0/imagePullPolicy, value: IfNotPresent}
      - {op: remove, path: /spec/template/spec/containers/0/resources/requests/cpu}
  - target: {kind: Deployment, name: coord-backup}
    patch: |
      - {op: add, path: /spec/template/spec/containers/1/imagePullPolicy, value: IfNotPresent}
      - {op: remove, path: /spec/template/spec/containers/1/resources/requests/cpu}

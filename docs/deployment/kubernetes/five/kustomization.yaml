# Five replicas instead of three, for `secure`. A running ensemble also needs `coord member add`.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
resources: [services.yaml]
replicas:
  - {name: coord, count: 5}
patches:
  - patch: |
      {apiVersion: v1, kind: ConfigMap, metadata: {name: coord}, data: {replicas: "5"}}

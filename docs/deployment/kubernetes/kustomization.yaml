# Your ensemble. Copy this folder, name your image here, and run: kubectl apply --kustomize FOLDER
# docs/operating/kubernetes.md has all steps.
namespace: coord
resources: [secure]
images:
  - {name: coord, newName: REGISTRY/coord, newTag: TAG}
components: [] # `five` runs five replicas; `one-node` lets them share a node, for a trial

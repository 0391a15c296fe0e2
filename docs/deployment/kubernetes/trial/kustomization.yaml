# An open ensemble for a cluster of one node, such as kind's. Load the image `coord` into that node.
namespace: coord-trial
resources: [../open]
components: [../one-node]

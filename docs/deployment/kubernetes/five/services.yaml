apiVersion: v1
kind: Service
metadata:
  name: coord-3
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: coord-3}
  ports:
    - {name: peers, port: 2888}
    - {name: clients, port: 2181}
---
apiVersion: v1
kind: Service
metadata:
  name: coord-4
spec:
  publishNotReadyAddresses: true
  selector: {statefulset.kubernetes.io/pod-name: coord-4}
  ports:
    - {name: peers, port: 2888}
    - {name: clients, port: 2181}

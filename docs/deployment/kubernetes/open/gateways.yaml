# HTTP gateways, at http://coord-http.NAMESPACE.svc:4181. Without them, leave out the rest.
apiVersion: v1
kind: Service
metadata:
  name: coord-http
spec:
  selector: {app: coord-http}
  ports:
    - {name: http, port: 4181}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: coord-http
spec:
  maxUnavailable: 1
  # All gateways are unready while the quorum is missing, and would then block every drain.
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {app: coord-http}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: coord-http
spec:
  replicas: 2
  selector:
    matchLabels: {app: coord-http}
  template:
    metadata:
      labels: {app: coord-http} # not `coord`, which may reach the replicas' own port
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 2181
        runAsGroup: 2181
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: coord-http
          image: coord:latest
          args:
            - http
            - --hosts=coord-0:2181,coord-1:2181,coord-2:2181
            - --listen=[::]:4181
            - --log-format=json
          ports:
            - {name: http, containerPort: 4181}
          # The Service still sends new connections for a moment after a pod's deletion begins.
          lifecycle:
            preStop:
              exec: {command: [sleep, "5"]}
          # A restart does not help a gateway that reaches no quorum.
          livenessProbe:
            httpGet: {path: /v1/openapi.json, port: http}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /v1/health, port: http}
            timeoutSeconds: 5
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}

# A daily backup and every write since, for seven days, on a volume that no replica uses.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: coord-backups
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 20Gi}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: coord-backup
spec:
  replicas: 1
  strategy: {type: Recreate} # only one process may write the folder
  selector:
    matchLabels: {app: coord-backup}
  template:
    metadata:
      labels: {app: coord-backup}
    spec:
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 2181
        runAsGroup: 2181
        fsGroup: 2181
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: coord-backup
          image: coord:latest
          args: [backup, --follow, /backups/coord]
          env:
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - name: SUPER_PASSWORD
              valueFrom:
                secretKeyRef: {name: coord-super, key: password}
            - {name: COORD_AUTH, value: "digest:super:$(SUPER_PASSWORD)"}
            - {name: COORD_HOSTS, value: "coord.$(POD_NAMESPACE).svc:2181"}
            - {name: COORD_TLS_CA, value: /etc/coord-authority/ca.crt}
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: backups, mountPath: /backups}
            - {name: authority, mountPath: /etc/coord-authority, readOnly: true}
            - {name: scratch, mountPath: /var/tmp} # rehearsals unpack a backup here
      volumes:
        - name: backups
          persistentVolumeClaim: {claimName: coord-backups}
        - name: authority
          configMap: {name: coord-authority}
        - name: scratch
          emptyDir: {}

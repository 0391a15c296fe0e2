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
      annotations: {kubectl.kubernetes.io/default-container: coord-backup}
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
            - {name: scratch, mountPath: /var/tmp} # `history` and rehearsals unpack backups here
        # Rehearses a restore once a day, and an hour after a failure. A CronJob on another node
        # could not mount the volume. With its own memory limit, it cannot get the backup killed.
        - name: rehearsal
          image: coord:latest
          command:
            - sh
            - -c
            - |
              trap 'exit 0' TERM # a shell runs this during `wait`, but not during other commands
              found() { find "$@" 2>/dev/null | grep -q .; }
              # The times are on the volume, so a rehearsal that gets killed does not repeat at once.
              is_due() {
                found /backups/coord/*.backup &&
                  ! found /backups/coord/*.rehearsed -mmin -1440 &&
                  ! found /backups/rehearsal-begun -mmin -60
              }
              while true; do
                if is_due && touch /backups/rehearsal-begun; then
                  coord backup check --rehearse /backups/coord & wait
                fi
                sleep 10 & wait
              done
          resources:
            requests: {cpu: 50m, memory: 128Mi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: backups, mountPath: /backups}
            - {name: scratch, mountPath: /var/tmp}
      volumes:
        - name: backups
          persistentVolumeClaim: {claimName: coord-backups}
        - name: authority
          configMap: {name: coord-authority}
        - name: scratch
          emptyDir: {}

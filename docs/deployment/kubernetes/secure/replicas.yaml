apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: coord
spec:
  template:
    spec:
      containers:
        - name: coord
          # The names end in .svc, because a certificate's wildcard matches no shorter name.
          command:
            - sh
            - -ec
            - |
              {
                echo "id = $((${POD_NAME##*-} + 1))"
                cat /etc/coord/coord.toml
                for id in $(seq "$(cat /etc/coord/replicas)"); do
                  host=coord-$((id - 1)).$POD_NAMESPACE.svc
                  printf '\n[[replicas]]\nid = %s\npeer = "%s:2888"\nclient = "%s:2181"\n' $id $host $host
                done
              } > /tmp/coord.toml
              exec "$0" "$@"
          env:
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            # The rest lets `kubectl exec` run coord's commands as the super user.
            - name: SUPER_PASSWORD
              valueFrom:
                secretKeyRef: {name: coord-super, key: password}
            - {name: COORD_AUTH, value: "digest:super:$(SUPER_PASSWORD)"}
            - {name: COORD_HOSTS, value: "coord-replicas.$(POD_NAMESPACE).svc:2181"}
            - {name: COORD_TLS_CA, value: /etc/coord-tls/ca.crt}
          volumeMounts:
            - {name: tls, mountPath: /etc/coord-tls, readOnly: true}
            - {name: super, mountPath: /etc/coord-super, readOnly: true}
      volumes:
        - name: tls
          secret: {secretName: coord-tls}
        - name: super
          secret: {secretName: coord-super}

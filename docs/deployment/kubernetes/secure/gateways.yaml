# A gateway has a certificate of the gateways' own authority, and no login: each caller sends one.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: coord-http
spec:
  template:
    spec:
      containers:
        - name: coord-http
          args:
            - http
            - --hosts=coord-0.$(POD_NAMESPACE).svc,coord-1.$(POD_NAMESPACE).svc,coord-2.$(POD_NAMESPACE).svc
            - --listen=[::]:4181
            - --certificate=/etc/coord-http-tls/tls.crt
            - --key=/etc/coord-http-tls/tls.key
            - --log-format=json
          env:
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - {name: COORD_TLS_CA, value: /etc/coord-authority/ca.crt}
          livenessProbe:
            httpGet: {scheme: HTTPS}
          readinessProbe:
            httpGet: {scheme: HTTPS}
          volumeMounts:
            - {name: tls, mountPath: /etc/coord-http-tls, readOnly: true}
            - {name: authority, mountPath: /etc/coord-authority, readOnly: true}
      volumes:
        - name: tls
          secret: {secretName: coord-http-tls}
        - name: authority
          configMap: {name: coord-authority}

# Three nodes on three machines. On first deployment, bsmtpd-0 creates the cluster and the
# others join it:
#
#   kubectl create secret tls bsmtpd-tls --cert=fullchain.pem --key=key.pem
#   kubectl apply -f deploy/kubernetes/
#   kubectl rollout status statefulset/bsmtpd --timeout=1m   # bsmtpd-0 is ready, the others wait
#   kubectl create secret generic bsmtpd-join --from-literal=token="$(kubectl exec bsmtpd-0 -- bsmtpd cluster token --uses 2)"
#   kubectl exec bsmtpd-0 -- bsmtpd cluster status           # repeat until all three are ready
#
# No pod starts without bsmtpd-tls, the certificate for the hostname in config.yaml. To renew
# it, update the secret or let cert-manager maintain it. The pods need no restart.
#
# Never delete bsmtpd-join, even after its token expires: it prevents bsmtpd-0 from creating
# a second cluster. If a pod loses its volume, run "bsmtpd cluster remove POD" and put a
# new token in that secret. A removed pod that still has its volume exits with code 78 at every
# start and gets no traffic. To rejoin, it needs an empty volume as well as the token.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: bsmtpd
  labels: {app: bsmtpd}
spec:
  serviceName: bsmtpd-nodes
  replicas: 3
  # A pod needs a quorum to become ready, so an ordered start would deadlock.
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate # one pod at a time, waiting for readiness
  # The volumes contain mail, so keep them after deletion or scale-down.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels: {app: bsmtpd}
  template:
    metadata:
      labels: {app: bsmtpd}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "8025"
    spec:
      # Two nodes on one machine would be lost together.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app: bsmtpd}
      # Must exceed smtpd.stop_timeout plus delivery.stop_timeout.
      terminationGracePeriodSeconds: 90
      automountServiceAccountToken: false
      # Service link variables would share the BSMTPD_ prefix with configuration variables.
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 10025
        runAsGroup: 10025
        fsGroup: 10025
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: bsmtpd
          image: bsmtpd:2.0.0
          imagePullPolicy: IfNotPresent
          command: [/bin/sh, -c]
          args:
            - |
              if [ "$BSMTPD_NODE_NAME" = bsmtpd-0 ] && [ ! -e /etc/bsmtpd/join/token ] && [ ! -e /var/lib/bsmtpd/data ]; then
                bsmtpd cluster init || exit
              fi
              exec bsmtpd serve --join bsmtpd-members:2600 --token-file /etc/bsmtpd/join/token
          env:
            - name: BSMTPD_CONFIG
              value: /etc/bsmtpd/bsmtpd.yaml
            - name: BSMTPD_NODE_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef: {fieldPath: metadata.namespace}
            - name: BSMTPD_NODE_CLUSTER_ADVERTISE
              value: $(BSMTPD_NODE_NAME).bsmtpd-nodes.$(POD_NAMESPACE).svc:2600
          ports:
            - {name: smtp, containerPort: 2525}
            - {name: submission, containerPort: 2587}
            - {name: submissions, containerPort: 2465}
            - {name: imap, containerPort: 2143}
            - {name: imaps, containerPort: 2993}
            - {name: pop3, containerPort: 2110}
            - {name: pop3s, containerPort: 2995}
            - {name: http, containerPort: 8025}
            - {name: radius, containerPort: 18130, protocol: UDP}
            - {name: cluster, containerPort: 2600}
          startupProbe: # allow time to replay the Raft log or fetch a snapshot
            httpGet: {path: /healthz, port: http}
            periodSeconds: 5
            failureThreshold: 360
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 2
          # The limit covers the server and four attachment inspection workers of up to 256 MiB
          # each. Exceeding it kills the whole container.
          resources:
            requests: {cpu: 500m, memory: 512Mi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/bsmtpd}
            - {name: config, mountPath: /etc/bsmtpd}
            - {name: join, mountPath: /etc/bsmtpd/join}
            - {name: tls, mountPath: /etc/bsmtpd/tls}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: config
          configMap: {name: bsmtpd}
        - name: join # may be created after the pods
          secret: {secretName: bsmtpd-join, optional: true, defaultMode: 0440}
        - name: tls
          secret: {secretName: bsmtpd-tls, defaultMode: 0440}
        - name: tmp
          emptyDir: {}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOncePod]
        resources:
          requests: {storage: 50Gi}

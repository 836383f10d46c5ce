# Peer discovery by pod name. Includes unready pods, because a node must reach its peers
# to become ready.
apiVersion: v1
kind: Service
metadata:
  name: bsmtpd-nodes
  labels: {app: bsmtpd}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: bsmtpd}
  ports:
    - {name: cluster, port: 2600, targetPort: cluster}
---
# Ready members, through which new nodes join.
apiVersion: v1
kind: Service
metadata:
  name: bsmtpd-members
  labels: {app: bsmtpd}
spec:
  selector: {app: bsmtpd}
  ports:
    - {name: cluster, port: 2600, targetPort: cluster}
    - {name: http, port: 8025, targetPort: http}
---
# Inbound SMTP and RADIUS accounting. externalTrafficPolicy: Local preserves client IP
# addresses.
apiVersion: v1
kind: Service
metadata:
  name: bsmtpd
  labels: {app: bsmtpd}
spec:
  type: LoadBalancer
  externalTrafficPolicy: Local
  selector: {app: bsmtpd}
  ports:
    - {name: smtp, port: 25, targetPort: smtp}
    - {name: radius, port: 1813, targetPort: radius, protocol: UDP}

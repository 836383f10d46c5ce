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
# Mail and RADIUS accounting. externalTrafficPolicy: Local preserves client IP addresses, by
# which the relay identifies customers' servers. The load balancer must preserve them too.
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
    - {name: submission, port: 587, targetPort: submission}
    - {name: submissions, port: 465, targetPort: submissions}
    - {name: imap, port: 143, targetPort: imap}
    - {name: imaps, port: 993, targetPort: imaps}
    - {name: pop3, port: 110, targetPort: pop3}
    - {name: pop3s, port: 995, targetPort: pop3s}
    - {name: radius, port: 1813, targetPort: radius, protocol: UDP}

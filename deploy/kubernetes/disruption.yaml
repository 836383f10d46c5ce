# Evict one pod at a time to keep a quorum.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: bsmtpd
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app: bsmtpd}

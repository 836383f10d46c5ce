# Settings shared by all nodes. Per-node settings are in the pods' environment.
apiVersion: v1
kind: ConfigMap
metadata:
  name: bsmtpd
data:
  bsmtpd.yaml: |
    node:
      hostname: mx.example.net        # the name in the MX records
      data_dir: /var/lib/bsmtpd/data  # created on the volume at the first start
      log:
        format: json
      low_space:
        soft_bytes: 5GiB
        hard_bytes: 1GiB
      cluster:
        listen: 0.0.0.0:2600
    smtpd:
      listen: ["0.0.0.0:2525"]
      # TLS: mount a secret of type kubernetes.io/tls and set tls_cert and tls_key.
    login:
      radius:
        listen: ""                    # to enable, set 0.0.0.0:18130 and list the clients:
        # clients:
        #   - network: 192.0.2.0/24
        #     secret_file: /etc/bsmtpd/radius/secret # mount a Secret here
      files:
        dir: ""
    api:
      address: 0.0.0.0:8025           # probes and metrics; API requests need a token

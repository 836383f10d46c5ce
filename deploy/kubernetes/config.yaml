# Settings shared by all nodes. Per-node settings are in the pods' environment.
apiVersion: v1
kind: ConfigMap
metadata:
  name: bsmtpd
data:
  bsmtpd.yaml: |
    node:
      hostname: mx.example.net        # the name in the MX records; also replace it under "public"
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
      # The secret bsmtpd-tls. Submission, IMAP and POP3 use it too, and need it for logins.
      tls_cert: /etc/bsmtpd/tls/tls.crt
      tls_key: /etc/bsmtpd/tls/tls.key
    # "public" gives customers and their mail clients the ports of the Service instead of the pod's.
    relay:
      listen: ["0.0.0.0:2587"]
      listen_tls: ["0.0.0.0:2465"]
      public: ["mx.example.net:587", "mx.example.net:465"]
    mailbox:
      imap:
        listen: ["0.0.0.0:2143"]
        listen_tls: ["0.0.0.0:2993"]
        public: ["mx.example.net:993", "mx.example.net:143"]
      pop3:
        listen: ["0.0.0.0:2110"]
        listen_tls: ["0.0.0.0:2995"]
        public: ["mx.example.net:995", "mx.example.net:110"]
    delivery:
      public_addresses: []            # the egress IPs, for "bsmtpd account advice" and SPF records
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

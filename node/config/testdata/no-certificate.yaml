mailbox:
  pop3:
    listen_tls: [":995"]

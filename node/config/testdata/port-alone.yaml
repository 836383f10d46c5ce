smtpd:
  listen: 25
relay:
  listen: ""
  pickup:
    outbound_users: 1000

smtpd:
  listen: 25
relay:
  listen: ""
  pickup:
    world: 1000

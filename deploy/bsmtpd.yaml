# /etc/bsmtpd/bsmtpd.yaml: a first configuration for a server that the internet
# reaches. Every key, its default and its meaning: config.md. Try it with
#   bsmtpd check-config --config /etc/bsmtpd/bsmtpd.yaml
# What is left out has its default; SIGHUP or a changed file takes effect at once
# where that is possible.

node:
  name: mx1
  hostname: mx1.example.net       # the name in the MX records
  data_dir: /var/lib/bsmtpd/data
  provider_domains: [example.net] # LOGIN@example.net is the customer's mailbox
  log:
    level: info
    format: json
  low_space:                      # refuse new mail, then stop, before the disk is full
    soft_bytes: 5GiB
    hard_bytes: 1GiB

smtpd:
  listen: [":25"]                 # every address, IPv4 and IPv6
  # STARTTLS; the key must not be readable for everybody.
  # tls_cert: /etc/bsmtpd/tls/fullchain.pem
  # tls_key: /etc/bsmtpd/tls/key.pem
  postmaster: postmaster@example.net # somebody must read it: operations.md, "Install"

login:
  radius:
    listen: 127.0.0.1:18130       # for access servers elsewhere: ":1813", and their networks below
    clients:
      - network: 127.0.0.0/8
        secret_file: /etc/bsmtpd/radius.secret # made with: openssl rand -hex 16
  files:
    dir: ""                       # no login files

# Addresses of this host from which mail is pushed. Customers let only these in: "bsmtpd account
# advice LOGIN" tells them how, once this is set.
# delivery:
#   source_addresses: [192.0.2.25]

# What customers' domains want of the spam filter that do not say it themselves: filter.md
# filter:
#   defaults: [spam=quarantine]

# Mail of cron, PHP and scripts on this machine, by the command sendmail: relay.md
# relay:
#   pickup:
#     dir: /var/spool/bsmtpd

# POP3 and IMAP for customers, with the certificate of smtpd; else for this machine alone: collect.md
# mailbox:
#   pop3: {listen: [":110"], listen_tls: [":995"]}
#   imap: {listen: [":143"], listen_tls: [":993"]}

bounce:
  locale: en

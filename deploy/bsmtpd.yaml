# Example /etc/bsmtpd/bsmtpd.yaml for a public server. Validate it with:
#   bsmtpd check-config --config /etc/bsmtpd/bsmtpd.yaml
# Omitted settings use their defaults. The file is reloaded when it changes and on
# SIGHUP, but some settings need a restart. See doc/reference/config.md in
# /usr/share/doc/bsmtpd.

node:
  name: mx1
  hostname: mx1.example.net       # the name in the MX records
  data_dir: /var/lib/bsmtpd/data
  provider_domains: [example.net] # LOGIN@example.net is the customer's mailbox
  log:
    level: info
    format: json
  low_space:                      # defer new mail below soft_bytes; pause delivery below hard_bytes
    soft_bytes: 5GiB
    hard_bytes: 1GiB

smtpd:
  listen: [":25"]                 # all IPv4 and IPv6 addresses
  # STARTTLS; the key must not be world-readable.
  # tls_cert: /etc/bsmtpd/tls/fullchain.pem
  # tls_key: /etc/bsmtpd/tls/key.pem
  postmaster: postmaster@example.net # receives operator notifications and abuse reports

login:
  radius:
    listen: 127.0.0.1:18130       # for a remote NAS, use ":1813" and add its network below
    clients:
      - network: 127.0.0.0/8
        secret_file: /etc/bsmtpd/radius.secret # generate with: openssl rand -hex 16
  files:
    dir: ""                       # disable login files

# Source IPs for delivery. "bsmtpd account advice LOGIN" lists them so that customers can
# allow them in their firewalls.
# delivery:
#   source_addresses: [192.0.2.25]

# Default spam filter settings for customer domains. See doc/howto/filter.md.
# filter:
#   defaults: [spam=quarantine]

# Accept local mail from the sendmail command (cron, PHP). See doc/howto/relay.md.
# relay:
#   pickup:
#     dir: /var/spool/bsmtpd

# Public POP3 and IMAP, using smtpd.tls_cert. See doc/howto/accounts.md.
# mailbox:
#   pop3: {listen: [":110"], listen_tls: [":995"]}
#   imap: {listen: [":143"], listen_tls: [":993"]}

# Daily incremental backups, preferably on another disk. See doc/howto/backup.md.
# backup:
#   repo: /var/backups/bsmtpd

bounce:
  locale: en

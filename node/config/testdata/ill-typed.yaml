node:
  name: [a, b]
  provider_domains: example.net
  stop_timeout: 30
  low_space:
    soft_inodes: many
    soft_bytes: 1 GiBi
  log: debug
  store:
spool:
  retry_interval: soon
  sweep_interval: -4h
  outbound_queue_lifetime: 1e9d
quota:
  default:

node:
  name: "my node"
  hostname: mx..example.net
  provider_domains:
    - example.net
    - "not a domain"
  log:
    level: loud
    format: xml
  low_space:
    soft_bytes: 1MiB
  cluster:
    listen: ":2600"
    site: "two\nlines"
    election_timeout: 1ms
  raft:
    apply_timeout: 1ms
spool:
  outbound_retry_min: 6h
quota:
  default: 0

node:
  level: debug
  cache_size: 12MiB
retry_interval: 20m

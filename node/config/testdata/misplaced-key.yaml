node:
  level: debug
  cache_size: 12MiB
retry: 20m

node:
  hostnam: mx.example.net
  low_space:
    soft_byte: 1GiB
    banana: 3
  provider_domain: [example.net]
smtpdd:
  max_size: 3

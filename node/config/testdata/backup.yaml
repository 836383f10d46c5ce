backup:
  repo: backups
  interval: 10ms
  at: 2am
  keep: {daily: -1}
  s3: {access_key: bsmtpd}

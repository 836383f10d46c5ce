node:
  name: a
  name: b

Node:
  name: a
node:
  Name: b

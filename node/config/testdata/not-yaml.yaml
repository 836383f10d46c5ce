node:
  name: a
 data_dir: b

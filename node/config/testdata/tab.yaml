node:
	name: a

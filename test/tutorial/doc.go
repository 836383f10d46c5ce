// Package tutorial runs the commands of doc/tutorial.md in a network namespace, where the default ports are free.
package tutorial

// Command bsmtpd has exceptions for some kinds of I/O. Only internal/servercmd may set up the sandbox.
package main

import (
	"os"

	_ "example.com/fixture/node"
)

func main() {
	_ = os.Remove(os.Args[1]) // want only host may use os.Remove
}

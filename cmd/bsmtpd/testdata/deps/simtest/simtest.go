// Package simtest may import anything, but may not do I/O.
package simtest

import (
	"os"

	_ "example.com/fixture/cluster"
	_ "example.com/fixture/test/harness"
	_ "example.com/library"
)

func Read() ([]byte, error) { return os.ReadFile("x") } // want only host may use os.ReadFile

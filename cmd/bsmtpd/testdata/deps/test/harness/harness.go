// Package harness may import anything, do I/O and have package state.
package harness

import (
	"os"
	"sync"

	_ "example.com/fixture/cluster"
	_ "example.com/library"
)

var Once sync.Once

func Read() ([]byte, error) { return os.ReadFile("x") }

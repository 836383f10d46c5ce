// Package host may do I/O, and so may sandbox below it.
package host

import (
	"os"

	_ "example.com/fixture/mail"
)

func Read() ([]byte, error) { return os.ReadFile("x") }

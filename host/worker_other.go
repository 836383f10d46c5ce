//go:build !linux

package host

import "os"

// ownProgram is the file of this program.
func ownProgram() (string, error) { return os.Executable() }

// What follows is known on Linux only.

func keepInherited()                             {}
func withoutPrivileges(start func() error) error { return start() }

//go:build !linux

package host

import "os"

// executablePath is the file of this program.
func executablePath() (string, error) { return os.Executable() }

// What follows is known on Linux only.

func setInheritedCloseOnExec()                   {}
func withoutPrivileges(start func() error) error { return start() }

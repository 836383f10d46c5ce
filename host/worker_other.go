//go:build !linux

package host

import "os"

// executablePath returns the path of this program's executable.
func executablePath() (string, error) { return os.Executable() }

// The following functions are stubs for features that are implemented only on Linux.

func setInheritedCloseOnExec()                   {}
func withoutPrivileges(start func() error) error { return start() }

package output

import (
	"os"

	"golang.org/x/sys/unix"
)

// IsTerminal reports whether stream is a file connected to a terminal.
func IsTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	if !ok {
		return false
	}
	_, err := unix.IoctlGetTermios(int(f.Fd()), unix.TCGETS)
	return err == nil
}

package output

import (
	"os"

	"golang.org/x/sys/unix"
)

// IsTerminal reports whether a stream is a person's screen.
func IsTerminal(stream any) bool {
	f, ok := stream.(*os.File)
	if !ok {
		return false
	}
	_, err := unix.IoctlGetTermios(int(f.Fd()), unix.TCGETS)
	return err == nil
}

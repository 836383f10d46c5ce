package host

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// sendQueueLen is how many bytes a socket keeps because the other side has not said that it has
// them.
func sendQueueLen(c syscall.RawConn) (n int) {
	c.Control(func(fd uintptr) {
		n, _ = unix.IoctlGetInt(int(fd), unix.TIOCOUTQ)
	})
	return n
}

package host

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// sendQueueLen returns the number of unacknowledged bytes in a socket's send queue.
func sendQueueLen(c syscall.RawConn) (n int) {
	c.Control(func(fd uintptr) {
		n, _ = unix.IoctlGetInt(int(fd), unix.TIOCOUTQ)
	})
	return n
}

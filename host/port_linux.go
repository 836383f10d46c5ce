package host

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// bindNoPort makes the kernel choose the source port at connect instead of at bind. A port chosen at bind cannot be
// shared between destinations, and stays reserved for a minute after the connection ends. A burst of logins would
// then exhaust the 28,000 ports of a source address within seconds, and further customers would appear unreachable.
func bindNoPort(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) {
		// best effort: a failure only limits the number of connections
		unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1)
	})
}

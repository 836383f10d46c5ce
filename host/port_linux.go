package host

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// bindNoPort lets the system choose the port of a connection when it knows the other end.
// Chosen before, at bind, a port serves one connection whoever is at its other end, also
// for the minute after it has ended: a storm of logins would use up the 28,000 ports of
// a source address within seconds, and further customers would count as not to be reached.
func bindNoPort(_, _ string, c syscall.RawConn) error {
	return c.Control(func(fd uintptr) {
		unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_BIND_ADDRESS_NO_PORT, 1) // without it all works as well, for fewer
	})
}

package host

import (
	"net"
	"syscall"
	"time"
)

// SetKeepAlive breaks a connection on which nothing is sent if the other side's system does not
// answer for so long. Its programs may take their time.
func SetKeepAlive(c net.Conn, timeout time.Duration) {
	if c, ok := c.(interface {
		SetKeepAliveConfig(net.KeepAliveConfig) error
	}); ok {
		interval := max(timeout/6, time.Second) // the system counts in seconds
		c.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: interval, Interval: interval, Count: 5})
	}
}

// Unacked is how many bytes that were written to a connection have not reached the other side
// yet, as far as is known. On a line that is gone they never do.
func Unacked(c net.Conn) int {
	switch c := c.(type) {
	case interface{ Unacked() int }:
		return c.Unacked()
	case syscall.Conn:
		if raw, err := c.SyscallConn(); err == nil {
			return sendQueueLen(raw)
		}
	}
	return 0
}

// Abort closes a connection for good: what has not reached the other side yet never does.
// After a mere Close the system would go on sending it, for minutes.
func Abort(c net.Conn) error {
	if c, ok := c.(interface{ SetLinger(seconds int) error }); ok {
		c.SetLinger(0)
	}
	return c.Close()
}

package host

import (
	"net"
	"syscall"
	"time"
)

// SetKeepAlive enables TCP keepalives, so that an idle connection fails if the peer's kernel does not respond for
// timeout. A slow application on the peer does not trigger the timeout.
func SetKeepAlive(c net.Conn, timeout time.Duration) {
	if c, ok := c.(interface {
		SetKeepAliveConfig(net.KeepAliveConfig) error
	}); ok {
		interval := max(timeout/6, time.Second) // the kernel's resolution is one second
		c.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: interval, Interval: interval, Count: 5})
	}
}

// Unacked returns the number of bytes written to c that the peer has not acknowledged, or 0 if that is unknown. If
// the peer's link is down, the bytes stay unacknowledged.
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

// Abort resets a connection and discards data that has not reached the peer. After a plain Close, the kernel would
// keep sending that data for minutes.
func Abort(c net.Conn) error {
	if c, ok := c.(interface{ SetLinger(seconds int) error }); ok {
		c.SetLinger(0)
	}
	return c.Close()
}

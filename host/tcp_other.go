//go:build !linux

package host

import "syscall"

// outQueue is known on Linux only.
func outQueue(syscall.RawConn) int { return 0 }

//go:build !linux

package host

import "syscall"

// sendQueueLen is known on Linux only.
func sendQueueLen(syscall.RawConn) int { return 0 }

//go:build !linux

package host

import "syscall"

// sendQueueLen returns 0 on systems other than Linux.
func sendQueueLen(syscall.RawConn) int { return 0 }

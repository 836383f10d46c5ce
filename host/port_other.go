//go:build !linux

package host

import "syscall"

// bindNoPort does nothing on systems other than Linux.
func bindNoPort(string, string, syscall.RawConn) error { return nil }

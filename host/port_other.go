//go:build !linux

package host

import "syscall"

// bindNoPort is known on Linux only.
func bindNoPort(string, string, syscall.RawConn) error { return nil }

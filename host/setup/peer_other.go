//go:build !linux

package setup

import "net"

// peerPID returns 0, because only Linux has systemd.
func peerPID(net.Conn) int { return 0 }

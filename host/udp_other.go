//go:build !linux

package host

import "net"

// withPacketInfo is done on Linux only; elsewhere name one address to listen on.
func withPacketInfo(c net.PacketConn) net.PacketConn { return c }

//go:build !linux

package host

import "net"

// withPacketInfo returns c unchanged on systems other than Linux. There, listen on a specific address to control
// the source address of replies.
func withPacketInfo(c net.PacketConn) net.PacketConn { return c }

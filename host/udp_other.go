//go:build !linux

package host

import "net"

// answerAsAsked is done on Linux only; elsewhere name one address to listen on.
func answerAsAsked(c net.PacketConn) net.PacketConn { return c }

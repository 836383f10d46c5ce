package host

import (
	"net"
	"net/netip"

	"golang.org/x/sys/unix"
)

// pktinfoConn is a UDP socket on the wildcard address that sends each reply from the address that received the
// request. Otherwise the kernel would choose the source address by route, and clients discard a reply from an
// unexpected address.
type pktinfoConn struct {
	*net.UDPConn
}

// pktinfoAddr is the source of a datagram together with the local address that received it. A reply is sent from
// that local address.
type pktinfoAddr struct {
	net.UDPAddr
	local netip.Addr // zero if unknown; the kernel then chooses
}

// withPacketInfo wraps c in a pktinfoConn if it is a UDP socket bound to the wildcard address.
func withPacketInfo(c net.PacketConn) net.PacketConn {
	u, ok := c.(*net.UDPConn)
	if !ok {
		return c
	}
	if addr, ok := u.LocalAddr().(*net.UDPAddr); !ok || !addr.IP.IsUnspecified() {
		return c
	}
	raw, err := u.SyscallConn()
	if err != nil {
		return c
	}
	enabled := false
	raw.Control(func(fd uintptr) {
		// A dual-stack socket needs both options. An IPv4 socket rejects the second.
		err4 := unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_PKTINFO, 1)
		err6 := unix.SetsockoptInt(int(fd), unix.SOL_IPV6, unix.IPV6_RECVPKTINFO, 1)
		enabled = err4 == nil || err6 == nil
	})
	if !enabled {
		return c
	}
	return pktinfoConn{u}
}

// maxOOBBytes is large enough for the IPv4 and IPv6 control messages of a datagram.
const maxOOBBytes = 128

func (c pktinfoConn) ReadFrom(b []byte) (int, net.Addr, error) {
	oob := make([]byte, maxOOBBytes)
	n, oobLen, _, from, err := c.ReadMsgUDPAddrPort(b, oob)
	if err != nil {
		return n, nil, err
	}
	from = netip.AddrPortFrom(from.Addr().Unmap(), from.Port())
	return n, &pktinfoAddr{*net.UDPAddrFromAddrPort(from), parseDestAddr(oob[:oobLen], from.Addr().Is4())}, nil
}

// parseDestAddr returns a datagram's destination address from its control messages. It returns the zero Addr if the
// address is missing or is multicast, which cannot be the source of a reply.
func parseDestAddr(oob []byte, is4 bool) netip.Addr {
	msgs, err := unix.ParseSocketControlMessage(oob)
	if err != nil {
		return netip.Addr{}
	}
	for _, m := range msgs {
		var addr netip.Addr
		switch {
		case is4 && m.Header.Level == unix.SOL_IP && m.Header.Type == unix.IP_PKTINFO && len(m.Data) >= unix.SizeofInet4Pktinfo:
			addr = netip.AddrFrom4([4]byte(m.Data[8:12])) // struct in_pktinfo: ipi_ifindex, ipi_spec_dst, ipi_addr
		case !is4 && m.Header.Level == unix.SOL_IPV6 && m.Header.Type == unix.IPV6_PKTINFO && len(m.Data) >= unix.SizeofInet6Pktinfo:
			addr = netip.AddrFrom16([16]byte(m.Data[:16]))
		default:
			continue
		}
		if !addr.IsMulticast() {
			return addr
		}
	}
	return netip.Addr{}
}

func (c pktinfoConn) WriteTo(b []byte, to net.Addr) (int, error) {
	peer, ok := to.(*pktinfoAddr)
	if !ok {
		return c.UDPConn.WriteTo(b, to)
	}
	if peer.local.IsValid() {
		var oob []byte
		if peer.local.Is4() {
			oob = unix.PktInfo4(&unix.Inet4Pktinfo{Spec_dst: peer.local.As4()})
		} else {
			oob = unix.PktInfo6(&unix.Inet6Pktinfo{Addr: peer.local.As16()})
		}
		if n, _, err := c.WriteMsgUDP(b, oob, &peer.UDPAddr); err == nil {
			return n, nil
		} // the address is a broadcast address or was removed, so let the kernel choose
	}
	return c.UDPConn.WriteTo(b, &peer.UDPAddr)
}

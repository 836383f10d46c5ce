package host

import (
	"net"
	"net/netip"

	"golang.org/x/sys/unix"
)

// pktinfoConn is a UDP socket of all addresses of this machine that answers from the one
// that was asked. The system would choose by the way back, and whoever has asked another
// address throws such an answer away.
type pktinfoConn struct {
	*net.UDPConn
}

// pktinfoAddr is where a datagram came from, and the address of ours that it was sent to. An
// answer to it leaves from there.
type pktinfoAddr struct {
	net.UDPAddr
	local netip.Addr // invalid: not known, the system chooses
}

// withPacketInfo makes a socket an answering one if it hears more than one address.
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
		// A socket for both families needs both; one for IPv4 refuses the second.
		err4 := unix.SetsockoptInt(int(fd), unix.SOL_IP, unix.IP_PKTINFO, 1)
		err6 := unix.SetsockoptInt(int(fd), unix.SOL_IPV6, unix.IPV6_RECVPKTINFO, 1)
		enabled = err4 == nil || err6 == nil
	})
	if !enabled {
		return c
	}
	return pktinfoConn{u}
}

// maxOOBBytes is more than what the system says beside a datagram, for both families.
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

// parseDestAddr reads the address that a datagram was sent to, if one can answer from it.
func parseDestAddr(oob []byte, is4 bool) netip.Addr {
	msgs, err := unix.ParseSocketControlMessage(oob)
	if err != nil {
		return netip.Addr{}
	}
	for _, m := range msgs {
		var addr netip.Addr
		switch {
		case is4 && m.Header.Level == unix.SOL_IP && m.Header.Type == unix.IP_PKTINFO && len(m.Data) >= unix.SizeofInet4Pktinfo:
			addr = netip.AddrFrom4([4]byte(m.Data[8:12])) // struct in_pktinfo: index, local address, address in the header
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
		} // a broadcast was answered, or the address is gone: the system chooses
	}
	return c.UDPConn.WriteTo(b, &peer.UDPAddr)
}

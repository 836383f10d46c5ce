package smtpd

import (
	"bufio"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"time"

	proxyproto "github.com/pires/go-proxyproto"
)

const (
	proxyTimeout = 5 * time.Second
	proxyBuffer  = 4 << 10
)

// nginx puts an IPv4 address into a TCP6 header if the client and the server use different address families.
func init() { proxyproto.V1AcceptIPv4InTCP6 = true }

// readProxy reads the PROXY protocol header that a load balancer must send first. It returns the real client
// address and any bytes read past the header. The address is invalid for the balancer's own connections, such as
// health checks.
func readProxy(c net.Conn) (client netip.Addr, buffered []byte, err error) {
	c.SetReadDeadline(time.Now().Add(proxyTimeout))
	r := bufio.NewReaderSize(c, proxyBuffer)
	h, err := proxyproto.Read(r)
	if errors.Is(err, proxyproto.ErrNoProxyProtocol) {
		return client, nil, errors.New("no PROXY header; proxies lists this address, so one is required")
	}
	if err != nil {
		return client, nil, fmt.Errorf("bad PROXY header: %w", err)
	}
	buffered, _ = r.Peek(r.Buffered())
	if h.Command.IsLocal() || h.TransportProtocol.IsUnspec() {
		return client, buffered, nil
	}
	src, _, ok := h.TCPAddrs()
	if !ok {
		return client, nil, errors.New("the PROXY header has no TCP address")
	}
	client, ok = netip.AddrFromSlice(src.IP)
	if !ok {
		return client, nil, errors.New("the PROXY header has no IP address")
	}
	return client.Unmap(), buffered, nil
}

// remoteAddr returns the peer's IP address, or an invalid Addr if c is not an IP connection.
func remoteAddr(c net.Conn) netip.Addr {
	if t, ok := c.RemoteAddr().(*net.TCPAddr); ok {
		return t.AddrPort().Addr().Unmap()
	}
	p, err := netip.ParseAddrPort(c.RemoteAddr().String())
	if err != nil {
		return netip.Addr{}
	}
	return p.Addr().Unmap()
}

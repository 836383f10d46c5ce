package api

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"syscall"

	"bsmtpd/host"
)

// fakeNetwork simulates DNS and customers' servers for diagnostics.
type fakeNetwork struct {
	mx       map[string][]*net.MX
	nxDomain string // returns NXDOMAIN; other unknown domains merely have no records
	addrs    map[string][]netip.Addr
	banners  map[string]string // address:port → banner; "" hangs
	dialled  []string
	mu       sync.Mutex
}

func (n *fakeNetwork) Listen(network, address string) (net.Listener, error) {
	return net.Listen(network, address)
}

func (n *fakeNetwork) ListenPacket(string, string) (net.PacketConn, error) {
	return nil, errors.ErrUnsupported
}

func (n *fakeNetwork) Dial(ctx context.Context, network string, local netip.Addr, address string) (net.Conn, error) {
	if network == "unix" {
		return (&net.Dialer{}).DialContext(ctx, network, address)
	}
	n.mu.Lock()
	n.dialled = append(n.dialled, fmt.Sprint(local, " ", address))
	n.mu.Unlock()
	banner, ok := n.banners[address]
	if !ok {
		return nil, &net.OpError{Op: "dial", Net: network, Err: syscall.ECONNREFUSED}
	}
	clientConn, serverConn := net.Pipe()
	go func() {
		defer serverConn.Close()
		if banner != "" {
			io.WriteString(serverConn, banner+"\r\n")
		}
		for lines := bufio.NewScanner(serverConn); lines.Scan(); {
			io.WriteString(serverConn, "250 ok\r\n")
		}
	}()
	return clientConn, nil
}

func (n *fakeNetwork) MX(_ context.Context, domain string) ([]*net.MX, bool, error) {
	if mx, ok := n.mx[domain]; ok {
		return mx, false, nil
	}
	if domain == n.nxDomain {
		return nil, false, host.NotFoundError(domain, host.ErrNoName)
	}
	return nil, false, &net.DNSError{Err: "no such host", Name: domain, IsNotFound: true}
}

func (n *fakeNetwork) Addrs(_ context.Context, name string) ([]netip.Addr, bool, error) {
	if a, ok := n.addrs[name]; ok {
		return a, false, nil
	}
	return nil, false, &net.DNSError{Err: "no such host", Name: name, IsNotFound: true}
}

func (n *fakeNetwork) TXT(context.Context, string) ([]string, error) {
	return nil, errors.ErrUnsupported
}

func (n *fakeNetwork) PTR(context.Context, netip.Addr) ([]string, error) {
	return nil, errors.ErrUnsupported
}

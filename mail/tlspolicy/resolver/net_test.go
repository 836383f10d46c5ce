package resolver

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/host"
)

func (f *fixture) host() host.Host {
	return host.Host{Net: f, DNS: f, FS: f.fs, Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(1, 2)) }}
}

// Listen implements host.Net.
func (f *fixture) Listen(string, string) (net.Listener, error) { panic("unexpected call to Listen") }

// ListenPacket implements host.Net.
func (f *fixture) ListenPacket(string, string) (net.PacketConn, error) {
	panic("unexpected call to ListenPacket")
}

// Dial implements host.Net.
func (f *fixture) Dial(_ context.Context, _ string, _ netip.Addr, address string) (net.Conn, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.dialled = append(f.dialled, address)
	serve := f.servers[address]
	if serve == nil {
		return nil, fmt.Errorf("no listener on %s", address)
	}
	client, server := net.Pipe()
	go serve(server)
	return client, nil
}

var _ host.DANEResolver = (*fixture)(nil)

// lookup answers a DNS query from a map. A missing entry is a nonexistent name.
func lookup[T any](f *fixture, list map[string]T, name string) (T, bool, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	v, ok := list[name]
	if err := f.dnsErrors[name]; err != nil {
		return v, false, err
	}
	if !ok {
		return v, false, host.NotFoundError(name, host.ErrNoName)
	}
	return v, f.signed[name], nil
}

// MX implements host.DNS.
func (f *fixture) MX(_ context.Context, domain string) ([]*net.MX, bool, error) {
	hosts, signed, err := lookup(f, f.mx, domain)
	var out []*net.MX
	for i, h := range hosts {
		out = append(out, &net.MX{Host: h + ".", Pref: uint16(i)})
	}
	return out, signed, err
}

// Addrs implements host.DNS.
func (f *fixture) Addrs(_ context.Context, name string) ([]netip.Addr, bool, error) {
	allSigned := true
	for f.cname[name] != "" {
		allSigned = allSigned && f.signed[name]
		name = f.cname[name]
	}
	a, signed, err := lookup(f, f.addrs, name)
	if err != nil {
		return nil, false, err
	}
	return []netip.Addr{a}, signed && allSigned, nil
}

// TXT implements host.DNS.
func (f *fixture) TXT(_ context.Context, name string) ([]string, error) {
	r, _, err := lookup(f, f.txt, name)
	return r, err
}

// PTR implements host.DNS.
func (f *fixture) PTR(context.Context, netip.Addr) ([]string, error) { return nil, io.EOF }

// TLSA implements host.DANEResolver.
func (f *fixture) TLSA(_ context.Context, name string) ([]host.TLSA, bool, error) {
	f.mu.Lock()
	f.queries = append(f.queries, name)
	f.mu.Unlock()
	return lookup(f, f.tlsa, name)
}

// CNAME implements host.DANEResolver.
func (f *fixture) CNAME(_ context.Context, name string) (string, bool, error) {
	firstSigned := f.signed[name]
	if f.cname[name] == "" {
		return name, false, f.dnsErrors[name]
	}
	for f.cname[name] != "" {
		name = f.cname[name]
	}
	return strings.ToLower(name), firstSigned, nil
}

// memFS is an in-memory host.FS.
type memFS struct{ vfs.FS }

func (memFS) InodesFree(string) (uint64, uint64, error)        { return 0, 0, nil }
func (memFS) Watch(string) (<-chan struct{}, io.Closer, error) { panic("unexpected call") }
func (memFS) OpenRegular(string) (io.ReadCloser, error)        { panic("unexpected call") }
func (memFS) OpenOwned(string) (*host.OwnedFile, error)        { panic("unexpected call") }
func (memFS) OpenSubdir(string, string) (host.Dir, error)      { panic("unexpected call") }
func (memFS) Chmod(string, uint32) error                       { return nil }

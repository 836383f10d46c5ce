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

func (w *town) host() host.Host {
	return host.Host{Net: w, DNS: w, FS: w.fs, Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(1, 2)) }}
}

// Listen implements host.Net.
func (w *town) Listen(string, string) (net.Listener, error) { panic("nobody comes here") }

// ListenPacket implements host.Net.
func (w *town) ListenPacket(string, string) (net.PacketConn, error) { panic("nobody comes here") }

// Dial implements host.Net.
func (w *town) Dial(_ context.Context, _ string, _ netip.Addr, address string) (net.Conn, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.dialled = append(w.dialled, address)
	serve := w.servers[address]
	if serve == nil {
		return nil, fmt.Errorf("nobody listens on %s", address)
	}
	a, b := net.Pipe()
	go serve(b)
	return a, nil
}

var _ host.DNSKeys = (*town)(nil)

// find gives the answer of a map; nothing is not found.
func find[T any](w *town, list map[string]T, name string) (T, bool, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	v, ok := list[name]
	if err := w.broken[name]; err != nil {
		return v, false, err
	}
	if !ok {
		return v, false, host.NotFound(name, host.ErrNoName)
	}
	return v, w.signed[name], nil
}

// MX implements host.DNS.
func (w *town) MX(_ context.Context, domain string) ([]*net.MX, bool, error) {
	hosts, signed, err := find(w, w.mx, domain)
	var out []*net.MX
	for i, h := range hosts {
		out = append(out, &net.MX{Host: h + ".", Pref: uint16(i)})
	}
	return out, signed, err
}

// Addrs implements host.DNS.
func (w *town) Addrs(_ context.Context, name string) ([]netip.Addr, bool, error) {
	all := true
	for w.alias[name] != "" {
		all = all && w.signed[name]
		name = w.alias[name]
	}
	a, signed, err := find(w, w.addrs, name)
	if err != nil {
		return nil, false, err
	}
	return []netip.Addr{a}, signed && all, nil
}

// TXT implements host.DNS.
func (w *town) TXT(_ context.Context, name string) ([]string, error) {
	r, _, err := find(w, w.txt, name)
	return r, err
}

// Names implements host.DNS.
func (w *town) Names(context.Context, netip.Addr) ([]string, error) { return nil, io.EOF }

// TLSA implements host.DNSKeys.
func (w *town) TLSA(_ context.Context, name string) ([]host.TLSA, bool, error) {
	w.mu.Lock()
	w.asked = append(w.asked, name)
	w.mu.Unlock()
	return find(w, w.keys, name)
}

// Alias implements host.DNSKeys.
func (w *town) Alias(_ context.Context, name string) (string, bool, error) {
	first := w.signed[name]
	if w.alias[name] == "" {
		return name, false, w.broken[name]
	}
	for w.alias[name] != "" {
		name = w.alias[name]
	}
	return strings.ToLower(name), first, nil
}

// memFS is a disk in memory.
type memFS struct{ vfs.FS }

func (memFS) InodesFree(string) (uint64, uint64, error)        { return 0, 0, nil }
func (memFS) Watch(string) (<-chan struct{}, io.Closer, error) { panic("nobody watches") }
func (memFS) OpenPlain(string) (io.ReadCloser, error)          { panic("nobody does this") }
func (memFS) OpenDropped(string) (*host.Dropped, error)        { panic("nobody does this") }
func (memFS) OpenFolder(string, string) (host.Folder, error)   { panic("nobody does this") }
func (memFS) Chmod(string, uint32) error                       { return nil }

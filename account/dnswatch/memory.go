package dnswatch

import (
	"context"
	"net"
	"net/netip"
	"sync"

	"bsmtpd/host"
)

// memory is a resolver for the time of one look, in which it is asked nothing twice: an SPF record is
// walked once for each of our addresses, and all walks are to see the same one. What records may ask for
// is bounded (RFC 7208 section 4.6.4), and so is this.
type memory struct {
	host.DNS
	answers sync.Map // by asked
}

type asked struct{ kind, name string }

type answer[T any] struct {
	records T
	err     error
}

func remembering(dns host.DNS) host.DNS { return &memory{DNS: dns} }

func recall[T any](m *memory, kind, name string, ask func() (T, error)) (T, error) {
	key := asked{kind, hostName(name)}
	if known, ok := m.answers.Load(key); ok {
		a := known.(answer[T])
		return a.records, a.err
	}
	records, err := ask()
	m.answers.Store(key, answer[T]{records, err})
	return records, err
}

// MX implements host.DNS; nobody here asks what is signed.
func (m *memory) MX(ctx context.Context, domain string) ([]*net.MX, bool, error) {
	all, err := recall(m, "MX", domain, func() ([]*net.MX, error) {
		all, _, err := m.DNS.MX(ctx, domain)
		return all, err
	})
	return all, false, err
}

// Addrs implements host.DNS.
func (m *memory) Addrs(ctx context.Context, name string) ([]netip.Addr, bool, error) {
	all, err := recall(m, "A", name, func() ([]netip.Addr, error) {
		all, _, err := m.DNS.Addrs(ctx, name)
		return all, err
	})
	return all, false, err
}

// TXT implements host.DNS.
func (m *memory) TXT(ctx context.Context, name string) ([]string, error) {
	return recall(m, "TXT", name, func() ([]string, error) { return m.DNS.TXT(ctx, name) })
}

package simtest

import (
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"

	"bsmtpd/host"
)

// DNS is a made-up name service. What nobody has put into it does not exist.
type DNS struct {
	mu    sync.Mutex // guards what follows
	mx    map[string][]*net.MX
	addrs map[string][]netip.Addr
	tlsa  map[string][]host.TLSA // nil until SetTLSA is called; then all answers are signed
	down  bool
}

var (
	_ host.DNS          = (*DNS)(nil)
	_ host.DANEResolver = (*DNS)(nil)
)

// dnsLatency is how long an answer takes; dnsTimeout how long one that does not
// come is waited for.
const (
	dnsLatency = 5 * time.Millisecond
	dnsTimeout = 10 * time.Second
)

// NewDNS makes an empty one.
func NewDNS() *DNS { return &DNS{mx: map[string][]*net.MX{}, addrs: map[string][]netip.Addr{}} }

// SetMX gives a domain its MX records; host "." is the null MX of RFC 7505.
func (d *DNS) SetMX(domain string, hosts ...string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mx[domain] = nil
	for i, h := range hosts {
		d.mx[domain] = append(d.mx[domain], &net.MX{Host: h, Pref: uint16(10 * i)})
	}
}

// SetAddrs gives a host its addresses.
func (d *DNS) SetAddrs(name string, addrs ...netip.Addr) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.addrs[name] = addrs
}

// SetDown lets no question be answered.
func (d *DNS) SetDown(on bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.down = on
}

func (d *DNS) isDown() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.down
}

// simulateQuery waits as a question does.
func (d *DNS) simulateQuery(ctx context.Context, name string) error {
	if !d.isDown() {
		return host.Sleep(ctx, dnsLatency)
	}
	if err := host.Sleep(ctx, dnsTimeout); err != nil {
		return err
	}
	return &net.DNSError{Err: "no answer", Name: name, IsTimeout: true, IsTemporary: true}
}

func notFound(name string) error {
	return &net.DNSError{Err: "no such host", Name: name, IsNotFound: true}
}

// MX implements host.DNS.
func (d *DNS) MX(ctx context.Context, domain string) ([]*net.MX, bool, error) {
	if err := d.simulateQuery(ctx, domain); err != nil {
		return nil, false, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if r := d.mx[domain]; len(r) > 0 {
		return slices.Clone(r), d.tlsa != nil, nil
	}
	return nil, false, notFound(domain)
}

// Addrs implements host.DNS.
func (d *DNS) Addrs(ctx context.Context, name string) ([]netip.Addr, bool, error) {
	if err := d.simulateQuery(ctx, name); err != nil {
		return nil, false, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if r := d.addrs[name]; len(r) > 0 {
		return slices.Clone(r), d.tlsa != nil, nil
	}
	return nil, false, notFound(name)
}

// TXT implements host.DNS; nobody has put any into it.
func (d *DNS) TXT(ctx context.Context, name string) ([]string, error) {
	if err := d.simulateQuery(ctx, name); err != nil {
		return nil, err
	}
	return nil, notFound(name)
}

// PTR implements host.DNS; there are none.
func (d *DNS) PTR(ctx context.Context, a netip.Addr) ([]string, error) {
	if err := d.simulateQuery(ctx, a.String()); err != nil {
		return nil, err
	}
	return nil, notFound(a.String())
}

// SetTLSA publishes the DANE record of an MX host. From then on all answers are signed with DNSSEC.
func (d *DNS) SetTLSA(mx string, record host.TLSA) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.tlsa == nil {
		d.tlsa = map[string][]host.TLSA{}
	}
	d.tlsa["_25._tcp."+mx] = []host.TLSA{record}
}

// TLSA implements host.DANEResolver.
func (d *DNS) TLSA(ctx context.Context, name string) ([]host.TLSA, bool, error) {
	if err := d.simulateQuery(ctx, name); err != nil {
		return nil, false, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if r := d.tlsa[name]; len(r) > 0 {
		return slices.Clone(r), true, nil
	}
	return nil, false, notFound(name)
}

// CNAME implements host.DANEResolver. There are no CNAME records.
func (d *DNS) CNAME(ctx context.Context, name string) (string, bool, error) {
	return name, false, d.simulateQuery(ctx, name)
}

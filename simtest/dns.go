package simtest

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"bsmtpd/host"
)

// DNS is a simulated resolver. Only the records that a test has added exist.
type DNS struct {
	*dnsZone
	unreachable *atomic.Bool               // makes the queries of one node time out; nil in World.DNS
	denial      *atomic.Pointer[DNSDenial] // makes one node's answers wrong; nil in World.DNS
}

// DNSDenial is the fault of a resolver that denies existing names, as a filtering or misconfigured one does.
type DNSDenial struct {
	Share  float64 // of all names, from 0 to 1
	Seed   uint64  // selects the names
	NullMX bool    // MX queries for them return a null MX instead of NXDOMAIN
	OnlyMX bool    // all other queries for them succeed
}

func (d DNSDenial) denies(name string) bool {
	sum := sha256.Sum256(fmt.Append(nil, d.Seed, " ", strings.TrimSuffix(name, ".")))
	return float64(binary.BigEndian.Uint32(sum[:])) < d.Share*(1<<32)
}

// SetDNSDenial makes the node's resolver deny names, also after a restart. The zero DNSDenial repairs it.
func (n *Node) SetDNSDenial(d DNSDenial) {
	n.logEvent("has a resolver that denies %.0f%% of all names (null MX: %t)", 100*d.Share, d.NullMX)
	n.dnsDenial.Store(&d)
}

// denialOf returns the fault that applies to name, or nil if the resolver answers correctly.
func (d *DNS) denialOf(name string) *DNSDenial {
	if d.denial == nil {
		return nil
	}
	denial := d.denial.Load()
	if denial == nil || !denial.denies(name) {
		return nil
	}
	return denial
}

// dnsZone is the state that the resolvers of all nodes share.
type dnsZone struct {
	mu    sync.Mutex // guards the fields below
	mx    map[string][]*net.MX
	txt   map[string][]string
	addrs map[string][]netip.Addr
	tlsa  map[string][]host.TLSA // nil until SetTLSA is called; then all answers are signed
	down  bool
}

var (
	_ host.DNS          = (*DNS)(nil)
	_ host.DANEResolver = (*DNS)(nil)
)

// dnsLatency is the duration of a query. dnsTimeout is how long a query takes to fail while DNS is down.
const (
	dnsLatency = 5 * time.Millisecond
	dnsTimeout = 10 * time.Second
)

// NewDNS returns a resolver with no records.
func NewDNS() *DNS {
	return &DNS{dnsZone: &dnsZone{txt: map[string][]string{}, mx: map[string][]*net.MX{}, addrs: map[string][]netip.Addr{}}}
}

// SetMX sets a domain's MX hosts, in order of preference. The host "." is the null MX of RFC 7505.
func (d *DNS) SetMX(domain string, hosts ...string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.mx[domain] = nil
	for i, h := range hosts {
		d.mx[domain] = append(d.mx[domain], &net.MX{Host: h, Pref: uint16(10 * i)})
	}
}

// SetTXT sets the TXT records of a name.
func (d *DNS) SetTXT(name string, records ...string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.txt[name] = records
}

// SetAddrs sets a host's IP addresses.
func (d *DNS) SetAddrs(name string, addrs ...netip.Addr) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.addrs[name] = addrs
}

// SetDown sets whether all queries time out.
func (d *DNS) SetDown(on bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.down = on
}

func (d *DNS) isDown() bool {
	if d.unreachable != nil && d.unreachable.Load() {
		return true
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.down
}

// simulateQuery sleeps for the duration of a query. It returns a timeout error if DNS is down, and NXDOMAIN if the
// resolver denies the name.
func (d *DNS) simulateQuery(ctx context.Context, name string) error {
	if d.isDown() {
		if err := host.Sleep(ctx, dnsTimeout); err != nil {
			return err
		}
		return &net.DNSError{Err: "no answer", Name: name, IsTimeout: true, IsTemporary: true}
	}
	if err := host.Sleep(ctx, dnsLatency); err != nil {
		return err
	}
	if denial := d.denialOf(name); denial != nil && !denial.OnlyMX {
		return host.NotFoundError(name, host.ErrNoName)
	}
	return nil
}

func notFound(name string) error {
	return &net.DNSError{Err: "no such host", Name: name, IsNotFound: true}
}

// MX implements host.DNS.
func (d *DNS) MX(ctx context.Context, domain string) ([]*net.MX, bool, error) {
	if err := d.simulateQuery(ctx, domain); err != nil {
		denial := d.denialOf(domain)
		if host.IsNotFound(err) && denial != nil && denial.NullMX {
			return []*net.MX{{Host: "."}}, false, nil
		}
		return nil, false, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if r := d.mx[domain]; len(r) > 0 && d.denialOf(domain) == nil {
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

// TXT implements host.DNS.
func (d *DNS) TXT(ctx context.Context, name string) ([]string, error) {
	if err := d.simulateQuery(ctx, name); err != nil {
		return nil, err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if records := d.txt[strings.TrimSuffix(name, ".")]; records != nil {
		return records, nil
	}
	return nil, notFound(name)
}

// PTR implements host.DNS. There are no PTR records.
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

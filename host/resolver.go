package host

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/miekg/dns"
	"golang.org/x/net/idna"
)

const (
	ednsBufferSize = 1232 // avoids IP fragmentation (RFC 9715)
	maxCNAMEs      = 16   // longest CNAME chain followed in a response

	// firstQueryTimeout is the timeout of the first attempt at each server. Many queries are lost when thousands of
	// queues start at once, and each loss would otherwise cost the full timeout from resolv.conf.
	firstQueryTimeout = time.Second
)

// resolver is a stub resolver that queries the name servers in resolv.conf, or a fixed list of servers.
type resolver struct {
	files   resolverFiles
	port    string   // port of the servers in resolv.conf
	servers []string // host:port addresses; nil to use resolv.conf

	cache dnsCache
}

var (
	_ DNS  = (*resolver)(nil)
	_ DNS4 = (*resolver)(nil)
)

func systemDNS() *resolver {
	return &resolver{files: resolverFiles{confPath: resolvConf, hostsPath: hostsFile}, port: "53", cache: newDNSCache()}
}

// NewDNS returns a DNS that queries the given name servers and ignores resolv.conf and the hosts file.
func NewDNS(servers []netip.AddrPort) DNS {
	r := &resolver{cache: newDNSCache()}
	for _, s := range servers {
		r.servers = append(r.servers, s.String())
	}
	return r
}

// WithoutHostsFile returns a DNS that resolves names as other machines do, by ignoring the hosts file. Debian maps a
// machine's own name to 127.0.1.1 there.
func WithoutHostsFile(d DNS) DNS {
	if r, ok := d.(*resolver); ok {
		return queryOnlyResolver{r}
	}
	return d
}

// queryOnlyResolver is a resolver that always queries the name servers for addresses.
type queryOnlyResolver struct{ *resolver }

func (r queryOnlyResolver) Addrs(ctx context.Context, name string) ([]netip.Addr, bool, error) {
	return r.queryAddrs(ctx, name)
}

// serverAddrs returns the host:port addresses of the name servers.
func (r *resolver) serverAddrs(conf dns.ClientConfig) (out []string) {
	if r.servers != nil {
		return r.servers
	}
	for _, s := range conf.Servers {
		out = append(out, net.JoinHostPort(s, r.port))
	}
	return out
}

// lookupResult is the answer to a DNS query.
type lookupResult struct {
	records []dns.RR // only records of the requested type
	name    string   // owner name of the records, after following CNAMEs
	signed  bool
}

func (r *resolver) MX(ctx context.Context, domain string) ([]*net.MX, bool, error) {
	res, err := r.lookup(ctx, domain, dns.TypeMX)
	if err != nil {
		return nil, false, err
	}
	var out []*net.MX
	for _, rr := range res.records {
		mx := rr.(*dns.MX)
		out = append(out, &net.MX{Host: unescapeName(mx.Mx), Pref: mx.Preference})
	}
	slices.SortStableFunc(out, func(a, b *net.MX) int { return cmp.Compare(a.Pref, b.Pref) })
	return out, res.signed, nil
}

// Addrs implements DNS. It queries A and AAAA records concurrently. A failed query matters only if the other one
// returns no address: the error is then temporary, because the host may have an address.
func (r *resolver) Addrs(ctx context.Context, name string) ([]netip.Addr, bool, error) {
	if list := r.files.lookupHost(name); len(list) > 0 {
		return list, false, nil
	}
	return r.queryAddrs(ctx, name)
}

func (r *resolver) queryAddrs(ctx context.Context, name string) ([]netip.Addr, bool, error) {
	var v4, v6 lookupResult
	var err4, err6 error
	var wg sync.WaitGroup
	wg.Go(func() { v4, err4 = r.lookup(ctx, name, dns.TypeA) })
	wg.Go(func() { v6, err6 = r.lookup(ctx, name, dns.TypeAAAA) })
	wg.Wait()
	var out []netip.Addr
	for _, rr := range append(v4.records, v6.records...) {
		var ip net.IP
		switch rr := rr.(type) {
		case *dns.A:
			ip = rr.A.To4()
		case *dns.AAAA:
			ip = rr.AAAA.To16()
		}
		if a, ok := netip.AddrFromSlice(ip); ok {
			out = append(out, a)
		}
	}
	switch {
	case len(out) > 0:
		return out, (v4.signed || err4 != nil) && (v6.signed || err6 != nil), nil
	case !IsNotFound(err4):
		return nil, false, err4
	case !IsNotFound(err6) || errors.Is(err6, ErrNoRecord): // the name exists if either answer says so
		return nil, false, err6
	}
	return nil, false, err4
}

// Addrs4 implements DNS4.
func (r *resolver) Addrs4(ctx context.Context, name string) ([]netip.Addr, error) {
	res, err := r.lookup(ctx, name, dns.TypeA)
	var out []netip.Addr
	for _, rr := range res.records {
		if a, ok := netip.AddrFromSlice(rr.(*dns.A).A.To4()); ok {
			out = append(out, a)
		}
	}
	return out, err
}

func (r *resolver) TXT(ctx context.Context, name string) ([]string, error) {
	res, err := r.lookup(ctx, name, dns.TypeTXT)
	var out []string
	for _, rr := range res.records {
		out = append(out, unescape(strings.Join(rr.(*dns.TXT).Txt, "")))
	}
	return out, err
}

func (r *resolver) PTR(ctx context.Context, addr netip.Addr) ([]string, error) {
	name, err := dns.ReverseAddr(addr.Unmap().WithZone("").String())
	if err != nil {
		return nil, err
	}
	res, err := r.lookup(ctx, name, dns.TypePTR)
	var out []string
	for _, rr := range res.records {
		out = append(out, unescapeName(rr.(*dns.PTR).Ptr))
	}
	return out, err
}

// toFQDN converts name to a fully qualified ASCII name in presentation format, and reports whether it is valid.
func toFQDN(name string) (string, bool) {
	name = strings.TrimSuffix(name, ".")
	if strings.ContainsFunc(name, func(r rune) bool { return r > 0x7f }) {
		a, err := idna.Lookup.ToASCII(name)
		if err != nil {
			return "", false
		}
		name = a
	}
	if name == "" || !isPlainName(name) {
		return "", false
	}
	name = escapeName(name)
	_, ok := dns.IsDomainName(name)
	return dns.Fqdn(name), ok
}

// lookup queries the servers in order, first with firstQueryTimeout and then with the timeout and number of
// attempts from resolv.conf. It stops at the first definitive answer. After any other result it tries the next
// server.
func (r *resolver) lookup(ctx context.Context, name string, qtype uint16) (lookupResult, error) {
	fqdn, ok := toFQDN(name)
	if !ok {
		return lookupResult{}, NotFoundError(name, ErrNoName)
	}
	key := newCacheKey(fqdn, qtype)
	if res, ok := r.cache.Get(key); ok {
		return res, nil
	}
	conf := r.files.config()
	var lastErr error
	timeout := time.Duration(conf.Timeout) * time.Second
	for attempt := range conf.Attempts + 1 {
		wait := timeout
		if attempt == 0 {
			wait = min(firstQueryTimeout, timeout)
		}
		for _, server := range r.serverAddrs(conf) {
			m, err := exchange(ctx, server, fqdn, qtype, wait)
			if ctx.Err() != nil {
				return lookupResult{}, temporaryDNSError(name, ctx.Err())
			}
			if err != nil {
				lastErr = err
				continue
			}
			res, err := parseResponse(m, fqdn, qtype)
			if err != nil {
				return res, NotFoundError(name, err)
			}
			a, err := netip.ParseAddrPort(server)
			res.signed = m.AuthenticatedData && err == nil && a.Addr().Unmap().IsLoopback()
			r.cache.put(key, res)
			return res, nil
		}
	}
	return lookupResult{}, temporaryDNSError(name, lastErr)
}

// temporaryDNSError returns the error for a query that got no usable answer.
func temporaryDNSError(name string, err error) error {
	var netErr net.Error
	timedOut := errors.Is(err, context.DeadlineExceeded) || errors.As(err, &netErr) && netErr.Timeout()
	return &net.DNSError{Err: fmt.Sprint(describeError(err)), UnwrapErr: err, Name: name, IsTimeout: timedOut, IsTemporary: true}
}

// exchange queries one server over UDP, and over TCP if the response is truncated. If the server does not support
// EDNS, the query is repeated without it.
func exchange(ctx context.Context, server, fqdn string, qtype uint16, timeout time.Duration) (*dns.Msg, error) {
	q := new(dns.Msg)
	q.SetQuestion(fqdn, qtype)
	q.AuthenticatedData = true // request the AD bit in the response (RFC 6840 section 5.7)
	q.SetEdns0(ednsBufferSize, false)
	m, err := sendQuery(ctx, "udp", server, q, timeout)
	if err == nil && (m.Rcode == dns.RcodeFormatError || m.Rcode == dns.RcodeNotImplemented || m.Rcode == dns.RcodeBadVers) {
		q.Extra = nil
		m, err = sendQuery(ctx, "udp", server, q, timeout)
	}
	if err == nil && m.Truncated {
		m, err = sendQuery(ctx, "tcp", server, q, timeout)
	}
	switch {
	case err != nil:
		return nil, err
	case !m.Response || len(m.Question) != 1 || !strings.EqualFold(m.Question[0].Name, fqdn) || m.Question[0].Qtype != qtype:
		return nil, errors.New("the name server's response does not match the query")
	case m.Truncated:
		return nil, errors.New("the name server returned a truncated response")
	case m.Rcode != dns.RcodeSuccess && m.Rcode != dns.RcodeNameError:
		return nil, fmt.Errorf("the name server returned %s", cmp.Or(dns.RcodeToString[m.Rcode], "an unknown response code"))
	case len(m.Answer) == 0 && !m.Authoritative && !m.RecursionAvailable:
		return nil, errors.New("the name server does not allow recursion")
	}
	return m, nil
}

func sendQuery(ctx context.Context, network, server string, q *dns.Msg, timeout time.Duration) (*dns.Msg, error) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	c := &dns.Client{Net: network, Timeout: timeout}
	conn, err := c.DialContext(ctx, server)
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	m, _, err := c.ExchangeWithConnContext(ctx, q, conn)
	if err != nil && ctx.Err() != nil {
		err = ctx.Err()
	}
	return m, err
}

// parseResponse extracts the records of type qtype for fqdn from a response, following CNAMEs.
func parseResponse(m *dns.Msg, fqdn string, qtype uint16) (lookupResult, error) {
	name := fqdn
	for range maxCNAMEs {
		i := slices.IndexFunc(m.Answer, func(rr dns.RR) bool {
			_, isCNAME := rr.(*dns.CNAME)
			return isCNAME && strings.EqualFold(rr.Header().Name, name)
		})
		if i < 0 || qtype == dns.TypeCNAME { // a CNAME query returns the CNAME record itself
			break
		}
		name = m.Answer[i].(*dns.CNAME).Target
	}
	res := lookupResult{name: name}
	for _, rr := range m.Answer {
		if h := rr.Header(); h.Rrtype == qtype && h.Class == dns.ClassINET && strings.EqualFold(h.Name, name) {
			res.records = append(res.records, rr)
		}
	}
	switch {
	case len(res.records) > 0:
		return res, nil
	case m.Rcode == dns.RcodeNameError:
		return res, ErrNoName
	}
	return res, ErrNoRecord
}

package probe

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/miekg/dns"

	"bsmtpd/host"
	"bsmtpd/internal/metric"
)

func TestQueryNamesFollowRFC5782(t *testing.T) { // RFC 5782 sections 2.1, 2.4
	for addr, want := range map[string]string{
		"192.0.2.99":                 "99.2.0.192.bad.example.com",
		"2001:db8:1:2:3:4:567:89ab":  "b.a.9.8.7.6.5.0.4.0.0.0.3.0.0.0.2.0.0.0.1.0.0.0.8.b.d.0.1.0.0.2.bad.example.com",
		testPoints[true][0].String(): "2.0.0.0.0.0.f.7.f.f.f.f.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.bad.example.com",
	} {
		if got := queryName(netip.MustParseAddr(addr), "bad.example.com"); got != want {
			t.Errorf("%s: %s", addr, got)
		}
	}
}

func TestParseResponse(t *testing.T) {
	for _, c := range []struct{ answers, codes, want string }{
		{"127.0.0.2", "", "listed"},
		{"127.0.0.4 127.0.0.10", "", "listed"},
		{"127.0.0.10", "127.0.0.2 127.0.0.4/30", "clean"},
		{"127.0.0.10 127.0.0.6", "127.0.0.2 127.0.0.4/30", "listed"},
		{"127.255.255.254", "", "blocks your DNS resolver"},
		{"127.0.0.2 127.255.255.255", "127.0.0.2", "blocks your DNS resolver"},
		{"127.0.0.1", "", "not a valid listing code"},
		{"192.0.2.80", "", "not a DNSBL response"},
		{"", "", "clean"},
	} {
		l := DNSBLConfig{ReturnCodes: strings.Fields(c.codes)}
		codes, err := l.returnCodes()
		if err != nil {
			t.Fatal(err)
		}
		var answers []netip.Addr
		for a := range strings.FieldsSeq(c.answers) {
			answers = append(answers, netip.MustParseAddr(a))
		}
		listed, err := parseResponse(answers, codes)
		got := map[bool]string{true: "listed", false: "clean"}[len(listed) > 0]
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%q of %q: %s, want %s", c.answers, c.codes, got, c.want)
		}
	}
}

// fakeZones is a fake DNS that serves scripted DNSBL zones.
type fakeZones struct {
	mu      sync.Mutex
	records map[string]string // answers by query name; "*.ZONE" is a wildcard
	hanging map[string]bool   // zones that do not answer
	queried []string
}

func (z *fakeZones) Addrs4(ctx context.Context, name string) ([]netip.Addr, error) {
	z.mu.Lock()
	defer z.mu.Unlock()
	z.queried = append(z.queried, name)
	zone := name[strings.LastIndex(strings.TrimSuffix(name, ".example"), ".")+1:]
	if z.hanging[zone] {
		z.mu.Unlock()
		<-ctx.Done()
		z.mu.Lock()
		return nil, &net.DNSError{Err: "no answer", IsTimeout: true}
	}
	text := z.records[name]
	if text == "" {
		text = z.records["*."+zone]
	}
	if text == "" {
		return nil, host.NotFoundError(name, host.ErrNoName)
	}
	var out []netip.Addr
	for a := range strings.FieldsSeq(text) {
		out = append(out, netip.MustParseAddr(a))
	}
	return out, nil
}

func (z *fakeZones) Addrs(ctx context.Context, name string) ([]netip.Addr, bool, error) {
	return nil, false, errors.New("nobody needs the other family")
}
func (z *fakeZones) MX(context.Context, string) ([]*net.MX, bool, error) {
	return nil, false, errors.ErrUnsupported
}
func (z *fakeZones) TXT(context.Context, string) ([]string, error) { return nil, errors.ErrUnsupported }
func (z *fakeZones) PTR(context.Context, netip.Addr) ([]string, error) {
	return nil, errors.ErrUnsupported
}

// set sets the answers for a query name.
func (z *fakeZones) set(name, answers string) {
	z.mu.Lock()
	defer z.mu.Unlock()
	z.records[name] = answers
}

// swap replaces all records and returns the previous ones.
func (z *fakeZones) swap(records map[string]string) (before map[string]string) {
	z.mu.Lock()
	defer z.mu.Unlock()
	before, z.records = z.records, records
	return before
}

// hang makes a zone stop answering.
func (z *fakeZones) hang(zone string) {
	z.mu.Lock()
	defer z.mu.Unlock()
	z.hanging[zone] = true
}

func (z *fakeZones) queries() []string {
	z.mu.Lock()
	defer z.mu.Unlock()
	return slices.Clone(z.queried)
}

// addList adds a healthy list that contains the given clients.
func (z *fakeZones) addList(zone string, clients ...string) {
	for _, c := range append(clients, "127.0.0.2") {
		z.set(queryName(netip.MustParseAddr(c), zone), "127.0.0.2")
	}
}

type logBuffer struct {
	mu sync.Mutex
	bytes.Buffer
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.Buffer.Write(b)
}

// drain returns the log output since the last call.
func (l *logBuffer) drain() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.Reset()
	return l.String()
}

func startDNSBL(t *testing.T, z *fakeZones, lists ...DNSBLConfig) (*DNSBL, *logBuffer) {
	t.Helper()
	log := &logBuffer{}
	b, err := NewDNSBL(Config{DNSBL: lists}, z, slog.New(slog.NewTextHandler(log, nil)), metric.New())
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	go b.Run(ctx)
	time.Sleep(time.Second)
	return b, log
}

func newFakeZones() *fakeZones {
	return &fakeZones{records: map[string]string{}, hanging: map[string]bool{}}
}

func TestSeveralListsAreAskedAtOnceAndAddedUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		z := newFakeZones()
		z.addList("one.example", "192.0.2.1")
		z.addList("two.example", "192.0.2.1", "192.0.2.2")
		b, _ := startDNSBL(t, z, DNSBLConfig{Zone: "one.example", Weight: 1}, DNSBLConfig{Zone: "two.example", Weight: 2.5})
		for client, want := range map[string]float64{"192.0.2.1": 3.5, "::ffff:192.0.2.2": 2.5, "192.0.2.3": 0, "10.0.0.1": 0, "127.0.0.2": 0, "2001:db8::1": 0} {
			b.Prefetch(netip.MustParseAddr(client))
			if s := b.Lookup(t.Context(), netip.MustParseAddr(client)); s.Sum != want || s.Unanswered != 0 {
				t.Errorf("%s: %+v, want %v", client, s, want)
			}
		}
		queries := len(z.queries())
		b.Lookup(t.Context(), netip.MustParseAddr("192.0.2.1"))
		if len(z.queries()) != queries {
			t.Error("it was asked again:", z.queries()[queries:])
		}
		time.Sleep(3 * dnsblCacheTTL)
		b.Lookup(t.Context(), netip.MustParseAddr("192.0.2.1"))
		if len(z.queries()) != queries+4 { // the client and the never-listed test point, in both lists
			t.Error("an answer is believed for ever")
		}
	})
}

func TestHungDNSBLRejectsNoClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		z := newFakeZones()
		z.addList("one.example", "192.0.2.1")
		z.addList("two.example", "192.0.2.1")
		b, _ := startDNSBL(t, z, DNSBLConfig{Zone: "one.example", Weight: 1}, DNSBLConfig{Zone: "two.example", Weight: 2})
		z.hang("two.example")
		start := time.Now()
		if s := b.Lookup(t.Context(), netip.MustParseAddr("192.0.2.1")); s.Sum != 1 || s.Unanswered != 1 || time.Since(start) > dnsblTimeout {
			t.Errorf("%+v after %s", s, time.Since(start))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if s := b.Lookup(ctx, netip.MustParseAddr("192.0.2.9")); s.Sum != 0 || s.Unanswered == 0 {
			t.Errorf("lookup with a short deadline: %+v", s)
		}
		time.Sleep(dnsblTimeout)
	})
}

func TestAListIsSwitchedOffAndComesBack(t *testing.T) {
	for name, c := range map[string]struct{ wildcard, wantLog string }{
		"it has closed down, and has everybody": {"127.0.0.2", "matches every address"},
		"its zone was sold":                     {"192.0.2.80", "may have changed owner"},
		"it refuses our name server":            {"127.255.255.254", "blocks your DNS resolver"},
	} {
		synctest.Test(t, func(t *testing.T) {
			z := newFakeZones()
			z.addList("one.example", "192.0.2.1")
			b, log := startDNSBL(t, z, DNSBLConfig{Zone: "one.example", Weight: 1})
			if s := b.Lookup(t.Context(), netip.MustParseAddr("192.0.2.1")); s.Sum != 1 {
				t.Fatalf("%+v", s)
			}
			healthy := z.swap(map[string]string{"*.one.example": c.wildcard})
			time.Sleep(healthCheckInterval)
			for range 3 {
				if s := b.Lookup(t.Context(), netip.MustParseAddr("192.0.2.3")); s.Sum != 0 {
					t.Errorf("%s: %+v", name, s)
				}
				time.Sleep(healthCheckInterval)
			}
			if text := log.drain(); strings.Count(text, "DNSBL disabled") != 2 || !strings.Contains(text, c.wantLog) { // once per address family
				t.Errorf("%s: the log says\n%s", name, text)
			}
			z.swap(healthy)
			time.Sleep(healthCheckInterval)
			if s := b.Lookup(t.Context(), netip.MustParseAddr("192.0.2.1")); s.Sum != 1 || !strings.Contains(log.drain(), "DNSBL recovered") {
				t.Errorf("%s: it does not come back: %+v", name, s)
			}
		})
	}
}

func TestAListWithoutItsTestPointIsNotAsked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		z := newFakeZones()
		b, log := startDNSBL(t, z, DNSBLConfig{Zone: "typo.example", Weight: 1})
		z.set("*.typo.example", "127.0.0.2")
		if s := b.Lookup(t.Context(), netip.MustParseAddr("192.0.2.1")); s.Sum != 0 || !strings.Contains(log.drain(), "check the zone name") {
			t.Errorf("%+v", s)
		}
	})
}

// If a list starts refusing queries between health checks, its answers are ignored and one error is logged.
func TestInvalidResponseIsLoggedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		z := newFakeZones()
		z.addList("one.example")
		b, log := startDNSBL(t, z, DNSBLConfig{Zone: "one.example", Weight: 1})
		z.set("*.one.example", "127.255.255.254")
		for _, client := range []string{"192.0.2.1", "192.0.2.2", "192.0.2.3"} {
			if s := b.Lookup(t.Context(), netip.MustParseAddr(client)); s.Sum != 0 || s.Unanswered != 1 {
				t.Errorf("%+v", s)
			}
		}
		if text := log.drain(); strings.Count(text, "level=ERROR") != 1 || !strings.Contains(text, "filter.lookups.resolver") {
			t.Error(text)
		}
	})
}

// Otherwise all mail would be rejected until the next health check.
func TestNewlyDefunctDNSBLRejectsNoClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		z := newFakeZones()
		z.addList("one.example", "192.0.2.1")
		b, log := startDNSBL(t, z, DNSBLConfig{Zone: "one.example", Weight: 5})
		z.set("*.one.example", "127.0.0.2")
		for _, client := range []string{"192.0.2.1", "192.0.2.2"} {
			if s := b.Lookup(t.Context(), netip.MustParseAddr(client)); s.Sum != 0 || s.Unanswered != 1 {
				t.Errorf("%+v", s)
			}
		}
		if text := log.drain(); strings.Count(text, "matches every address") != 1 {
			t.Error(text)
		}
	})
}

func TestLookupsAndCacheAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		z := newFakeZones()
		z.addList("one.example")
		b, _ := startDNSBL(t, z, DNSBLConfig{Zone: "one.example", Weight: 1})
		client := func(i int) netip.Addr { return netip.AddrFrom4([4]byte{198, byte(i >> 16), byte(i >> 8), byte(i)}) }
		z.hang("one.example")
		before := len(z.queries())
		for i := range 3 * maxLookups {
			b.Prefetch(client(i))
		}
		synctest.Wait()
		if n := len(z.queries()) - before; n != maxLookups {
			t.Errorf("%d questions at a time", n)
		}
		if s := b.Lookup(t.Context(), client(3*maxLookups)); s.Sum != 0 || s.Unanswered != 1 {
			t.Errorf("lookup beyond the concurrency limit: %+v", s)
		}
		time.Sleep(dnsblTimeout)
		z.mu.Lock()
		z.hanging = nil
		z.mu.Unlock()
		for i := range 2*maxCachedClients + 10 {
			b.Lookup(t.Context(), client(i))
		}
		if n := len(maps.Collect(b.queries.All())); n > 2*maxCachedClients {
			t.Errorf("%d answers are kept", n)
		}
	})
}

func TestInvalidConfig(t *testing.T) {
	good := Config{Callouts: CalloutConfig{Wait: 5 * time.Second, PerMinute: 30}}
	if err := good.Check(); err != nil {
		t.Fatal(err)
	}
	for want, change := range map[string]func(*Config){
		"dnsbl[0].zone: ":   func(c *Config) { c.DNSBL = []DNSBLConfig{{Zone: "zen", Weight: 1}} },
		"dnsbl[0].weight: ": func(c *Config) { c.DNSBL = []DNSBLConfig{{Zone: "a.example"}} },
		"dnsbl[0].return_codes: ": func(c *Config) {
			c.DNSBL = []DNSBLConfig{{Zone: "a.example", Weight: 1, ReturnCodes: []string{"192.0.2.0/24"}}}
		},
		"dnsbl[1].zone: ": func(c *Config) {
			c.DNSBL = []DNSBLConfig{{Zone: "a.example", Weight: 1}, {Zone: "A.example.", Weight: 1}}
		},
		"resolver: ":            func(c *Config) { c.Resolver = []string{"ns.example"} },
		"callouts.wait: ":       func(c *Config) { c.Callouts.Wait = 0 },
		"callouts.per_minute: ": func(c *Config) { c.Callouts.PerMinute = 0 },
	} {
		c := good
		change(&c)
		if err := c.Check(); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
}

// The test runs its own name server on loopback.
func TestOwnNameServersAreAsked(t *testing.T) {
	pc, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var mu sync.Mutex
	var kinds []uint16
	s := &dns.Server{PacketConn: pc, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, q *dns.Msg) {
		m := new(dns.Msg).SetReply(q)
		m.RecursionAvailable = true
		mu.Lock()
		kinds = append(kinds, q.Question[0].Qtype)
		mu.Unlock()
		if name := q.Question[0].Name; name == "2.0.0.127.one.example." || name == "1.2.0.192.one.example." {
			rr, _ := dns.NewRR(name + " 60 IN A 127.0.0.2")
			m.Answer = append(m.Answer, rr)
		} else {
			m.Rcode = dns.RcodeNameError
		}
		w.WriteMsg(m)
	})}
	go s.ActivateAndServe()
	defer s.Shutdown()
	b, err := NewDNSBL(Config{DNSBL: []DNSBLConfig{{Zone: "one.example", Weight: 1}}, Resolver: []string{pc.LocalAddr().String()}}, nil, slog.New(slog.DiscardHandler), metric.New())
	if err != nil {
		t.Fatal(err)
	}
	if !b.checkHealth(t.Context()) {
		t.Fatal("the name server was not reached")
	}
	if s := b.Lookup(t.Context(), netip.MustParseAddr("192.0.2.1")); s.Sum != 1 {
		t.Errorf("%+v", s)
	}
	mu.Lock()
	defer mu.Unlock()
	if slices.Contains(kinds, dns.TypeAAAA) {
		t.Error("questions that no list answers:", kinds)
	}
}

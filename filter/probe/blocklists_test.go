package probe

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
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

func TestQuestionsAreAskedAsTheStandardHasThem(t *testing.T) { // RFC 5782 sections 2.1, 2.4
	for addr, want := range map[string]string{
		"192.0.2.99":                 "99.2.0.192.bad.example.com",
		"2001:db8:1:2:3:4:567:89ab":  "b.a.9.8.7.6.5.0.4.0.0.0.3.0.0.0.2.0.0.0.1.0.0.0.8.b.d.0.1.0.0.2.bad.example.com",
		testPoints[true][0].String(): "2.0.0.0.0.0.f.7.f.f.f.f.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.0.bad.example.com",
	} {
		if got := question(netip.MustParseAddr(addr), "bad.example.com"); got != want {
			t.Errorf("%s: %s", addr, got)
		}
	}
}

func TestWhatAnAnswerMeans(t *testing.T) {
	for _, c := range []struct{ answers, count, want string }{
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
		l := BlockList{Answers: strings.Fields(c.count)}
		count, err := l.answers()
		if err != nil {
			t.Fatal(err)
		}
		var answers []netip.Addr
		for _, a := range strings.Fields(c.answers) {
			answers = append(answers, netip.MustParseAddr(a))
		}
		listed, err := read(answers, count)
		got := map[bool]string{true: "listed", false: "clean"}[listed]
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, c.want) {
			t.Errorf("%q of %q: %s, want %s", c.answers, c.count, got, c.want)
		}
	}
}

// zones is a DNS with block lists that behave in every way.
type zones struct {
	mu    sync.Mutex
	has   map[string]string // zone and address → answers; "*": whatever is asked
	fails map[string]bool   // zones that do not answer
	asked []string
}

func (z *zones) Addrs4(ctx context.Context, name string) ([]netip.Addr, error) {
	z.mu.Lock()
	defer z.mu.Unlock()
	z.asked = append(z.asked, name)
	zone := name[strings.LastIndex(strings.TrimSuffix(name, ".example"), ".")+1:]
	if z.fails[zone] {
		z.mu.Unlock()
		<-ctx.Done()
		z.mu.Lock()
		return nil, &net.DNSError{Err: "no answer", IsTimeout: true}
	}
	text := z.has[name]
	if text == "" {
		text = z.has["*."+zone]
	}
	if text == "" {
		return nil, host.NotFoundError(name, host.ErrNoName)
	}
	var out []netip.Addr
	for _, a := range strings.Fields(text) {
		out = append(out, netip.MustParseAddr(a))
	}
	return out, nil
}

func (z *zones) Addrs(ctx context.Context, name string) ([]netip.Addr, bool, error) {
	return nil, false, errors.New("nobody needs the other family")
}
func (z *zones) MX(context.Context, string) ([]*net.MX, bool, error) {
	return nil, false, errors.ErrUnsupported
}
func (z *zones) TXT(context.Context, string) ([]string, error) { return nil, errors.ErrUnsupported }
func (z *zones) PTR(context.Context, netip.Addr) ([]string, error) {
	return nil, errors.ErrUnsupported
}

// says sets the answers to a question.
func (z *zones) says(name, answers string) {
	z.mu.Lock()
	defer z.mu.Unlock()
	z.has[name] = answers
}

// become puts others in the place of all answers, and gives those of before.
func (z *zones) become(has map[string]string) (before map[string]string) {
	z.mu.Lock()
	defer z.mu.Unlock()
	before, z.has = z.has, has
	return before
}

// hangs lets a zone answer no more.
func (z *zones) hangs(zone string) {
	z.mu.Lock()
	defer z.mu.Unlock()
	z.fails[zone] = true
}

func (z *zones) questions() []string {
	z.mu.Lock()
	defer z.mu.Unlock()
	return slices.Clone(z.asked)
}

// list adds a sound list with clients in it.
func (z *zones) list(zone string, clients ...string) {
	for _, c := range append(clients, "127.0.0.2") {
		z.says(question(netip.MustParseAddr(c), zone), "127.0.0.2")
	}
}

type told struct {
	mu sync.Mutex
	bytes.Buffer
}

func (l *told) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.Buffer.Write(b)
}

// take gives what was logged since.
func (l *told) take() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	defer l.Reset()
	return l.String()
}

func start(t *testing.T, z *zones, lists ...BlockList) (*BlockLists, *told) {
	t.Helper()
	log := &told{}
	b, err := NewBlockLists(Config{DNSBL: lists}, z, slog.New(slog.NewTextHandler(log, nil)), metric.New())
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	t.Cleanup(cancel)
	go b.Run(ctx)
	time.Sleep(time.Second)
	return b, log
}

func newZones() *zones { return &zones{has: map[string]string{}, fails: map[string]bool{}} }

func TestSeveralListsAreAskedAtOnceAndAddedUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		z := newZones()
		z.list("one.example", "192.0.2.1")
		z.list("two.example", "192.0.2.1", "192.0.2.2")
		b, _ := start(t, z, BlockList{Zone: "one.example", Weight: 1}, BlockList{Zone: "two.example", Weight: 2.5})
		for client, want := range map[string]float64{"192.0.2.1": 3.5, "::ffff:192.0.2.2": 2.5, "192.0.2.3": 0, "10.0.0.1": 0, "127.0.0.2": 0, "2001:db8::1": 0} {
			b.Begin(netip.MustParseAddr(client))
			if s := b.Ask(t.Context(), netip.MustParseAddr(client)); s.Sum != want || s.Silent != 0 {
				t.Errorf("%s: %+v, want %v", client, s, want)
			}
		}
		asked := len(z.questions())
		b.Ask(t.Context(), netip.MustParseAddr("192.0.2.1"))
		if len(z.questions()) != asked {
			t.Error("it was asked again:", z.questions()[asked:])
		}
		time.Sleep(3 * keepFor)
		b.Ask(t.Context(), netip.MustParseAddr("192.0.2.1"))
		if len(z.questions()) != asked+4 { // about him, and about nobody
			t.Error("an answer is believed for ever")
		}
	})
}

func TestAListThatHangsRefusesNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		z := newZones()
		z.list("one.example", "192.0.2.1")
		z.list("two.example", "192.0.2.1")
		b, _ := start(t, z, BlockList{Zone: "one.example", Weight: 1}, BlockList{Zone: "two.example", Weight: 2})
		z.hangs("two.example")
		began := time.Now()
		if s := b.Ask(t.Context(), netip.MustParseAddr("192.0.2.1")); s.Sum != 1 || s.Silent != 1 || time.Since(began) > patience {
			t.Errorf("%+v after %s", s, time.Since(began))
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if s := b.Ask(ctx, netip.MustParseAddr("192.0.2.9")); s.Sum != 0 || s.Silent == 0 {
			t.Errorf("who does not want to wait: %+v", s)
		}
		time.Sleep(patience)
	})
}

func TestAListIsSwitchedOffAndComesBack(t *testing.T) {
	for name, c := range map[string]struct{ everything, word string }{
		"it has closed down, and has everybody": {"127.0.0.2", "matches every address"},
		"its zone was sold":                     {"192.0.2.80", "may have changed owner"},
		"it refuses our name server":            {"127.255.255.254", "blocks your DNS resolver"},
	} {
		synctest.Test(t, func(t *testing.T) {
			z := newZones()
			z.list("one.example", "192.0.2.1")
			b, log := start(t, z, BlockList{Zone: "one.example", Weight: 1})
			if s := b.Ask(t.Context(), netip.MustParseAddr("192.0.2.1")); s.Sum != 1 {
				t.Fatalf("%+v", s)
			}
			sound := z.become(map[string]string{"*.one.example": c.everything})
			time.Sleep(testEvery)
			for range 3 {
				if s := b.Ask(t.Context(), netip.MustParseAddr("192.0.2.3")); s.Sum != 0 {
					t.Errorf("%s: %+v", name, s)
				}
				time.Sleep(testEvery)
			}
			if text := log.take(); strings.Count(text, "DNSBL disabled") != 2 || !strings.Contains(text, c.word) { // once for each family
				t.Errorf("%s: the log says\n%s", name, text)
			}
			z.become(sound)
			time.Sleep(testEvery)
			if s := b.Ask(t.Context(), netip.MustParseAddr("192.0.2.1")); s.Sum != 1 || !strings.Contains(log.take(), "DNSBL recovered") {
				t.Errorf("%s: it does not come back: %+v", name, s)
			}
		})
	}
}

func TestAListWithoutItsTestPointIsNotAsked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		z := newZones()
		b, log := start(t, z, BlockList{Zone: "typo.example", Weight: 1})
		z.says("*.typo.example", "127.0.0.2")
		if s := b.Ask(t.Context(), netip.MustParseAddr("192.0.2.1")); s.Sum != 0 || !strings.Contains(log.take(), "check the zone name") {
			t.Errorf("%+v", s)
		}
	})
}

// Between two tests a list may begin to refuse us: nothing counts, and the log hears of it once.
func TestNonsenseIsToldOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		z := newZones()
		z.list("one.example")
		b, log := start(t, z, BlockList{Zone: "one.example", Weight: 1})
		z.says("*.one.example", "127.255.255.254")
		for _, client := range []string{"192.0.2.1", "192.0.2.2", "192.0.2.3"} {
			if s := b.Ask(t.Context(), netip.MustParseAddr(client)); s.Sum != 0 || s.Silent != 1 {
				t.Errorf("%+v", s)
			}
		}
		if text := log.take(); strings.Count(text, "level=ERROR") != 1 || !strings.Contains(text, "filter.ask.resolver") {
			t.Error(text)
		}
	})
}

// All mail would be refused until the next test.
func TestAListThatHasJustClosedDownRefusesNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		z := newZones()
		z.list("one.example", "192.0.2.1")
		b, log := start(t, z, BlockList{Zone: "one.example", Weight: 5})
		z.says("*.one.example", "127.0.0.2")
		for _, client := range []string{"192.0.2.1", "192.0.2.2"} {
			if s := b.Ask(t.Context(), netip.MustParseAddr(client)); s.Sum != 0 || s.Silent != 1 {
				t.Errorf("%+v", s)
			}
		}
		if text := log.take(); strings.Count(text, "matches every address") != 1 {
			t.Error(text)
		}
	})
}

func TestAFloodOfClientsIsAskedAboutInBoundedNumbers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		z := newZones()
		z.list("one.example")
		b, _ := start(t, z, BlockList{Zone: "one.example", Weight: 1})
		client := func(i int) netip.Addr { return netip.AddrFrom4([4]byte{198, byte(i >> 16), byte(i >> 8), byte(i)}) }
		z.hangs("one.example")
		before := len(z.questions())
		for i := range 3 * maxAsked {
			b.Begin(client(i))
		}
		synctest.Wait()
		if n := len(z.questions()) - before; n != maxAsked {
			t.Errorf("%d questions at a time", n)
		}
		if s := b.Ask(t.Context(), client(3*maxAsked)); s.Sum != 0 || s.Silent != 1 {
			t.Errorf("who is not asked about: %+v", s)
		}
		time.Sleep(patience)
		z.mu.Lock()
		z.fails = nil
		z.mu.Unlock()
		for i := range 2*maxKept + 10 {
			b.Ask(t.Context(), client(i))
		}
		if n := len(b.young) + len(b.old); n > 2*maxKept {
			t.Errorf("%d answers are kept", n)
		}
	})
}

func TestSettingsThatCannotBe(t *testing.T) {
	good := Config{CallOuts: CallOuts{Wait: 5 * time.Second, PerMinute: 30}}
	if err := good.Check(); err != nil {
		t.Fatal(err)
	}
	for want, change := range map[string]func(*Config){
		"dnsbl[0].zone: ":   func(c *Config) { c.DNSBL = []BlockList{{Zone: "zen", Weight: 1}} },
		"dnsbl[0].weight: ": func(c *Config) { c.DNSBL = []BlockList{{Zone: "a.example"}} },
		"dnsbl[0].answers: ": func(c *Config) {
			c.DNSBL = []BlockList{{Zone: "a.example", Weight: 1, Answers: []string{"192.0.2.0/24"}}}
		},
		"dnsbl[1].zone: ": func(c *Config) {
			c.DNSBL = []BlockList{{Zone: "a.example", Weight: 1}, {Zone: "A.example.", Weight: 1}}
		},
		"resolver: ":            func(c *Config) { c.Resolver = []string{"ns.example"} },
		"callouts.wait: ":       func(c *Config) { c.CallOuts.Wait = 0 },
		"callouts.per_minute: ": func(c *Config) { c.CallOuts.PerMinute = 0 },
	} {
		c := good
		change(&c)
		if err := c.Check(); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%v, want %s", err, want)
		}
	}
}

// A name server of our own, on loopback.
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
	b, err := NewBlockLists(Config{DNSBL: []BlockList{{Zone: "one.example", Weight: 1}}, Resolver: []string{pc.LocalAddr().String()}}, nil, slog.New(slog.DiscardHandler), metric.New())
	if err != nil {
		t.Fatal(err)
	}
	if !b.test(t.Context()) {
		t.Fatal("the name server was not reached")
	}
	if s := b.Ask(t.Context(), netip.MustParseAddr("192.0.2.1")); s.Sum != 1 {
		t.Errorf("%+v", s)
	}
	mu.Lock()
	defer mu.Unlock()
	if slices.Contains(kinds, dns.TypeAAAA) {
		t.Error("questions that no list answers:", kinds)
	}
}

package filter

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/emersion/go-msgauth/dkim"

	"bsmtpd/account/directory"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/probe"
	"bsmtpd/filter/scanner"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/test/tier"
)

// zone is DNS that knows texts alone.
type zone map[string]string

func (z zone) TXT(_ context.Context, name string) ([]string, error) {
	if text := z[strings.TrimSuffix(name, ".")]; text != "" {
		return []string{text}, nil
	}
	return nil, host.NotFound(name, host.ErrNoName)
}

func (zone) MX(_ context.Context, name string) ([]*net.MX, bool, error) {
	return nil, false, host.NotFound(name, host.ErrNoName)
}

func (zone) Addrs(_ context.Context, name string) ([]netip.Addr, bool, error) {
	return nil, false, host.NotFound(name, host.ErrNoName)
}

func (zone) Names(_ context.Context, a netip.Addr) ([]string, error) {
	return nil, host.NotFound(a.String(), host.ErrNoName)
}

// usualLetter has 4 KiB.
const usualLetter = "Received: from mail.shop.example by mx.provider.example; Fri, 18 Dec 2026 12:00:00 +0000\r\n" +
	"Date: Fri, 18 Dec 2026 12:00:00 +0000\r\nFrom: \"The shop\" <anna@shop.example>\r\nTo: info@jansen.example\r\nSubject: The second machine\r\n" +
	"Message-ID: <20261218120000.4ABCDEF@shop.example>\r\nMIME-Version: 1.0\r\nContent-Type: text/plain; charset=utf-8\r\n\r\n"

func letterOf(size int) string {
	const prose = "We could meet on Monday, if you have the drawings ready;\r\notherwise Peter sends them to the workshop, and I call you\r\nabout the price of the second machine.\r\n\r\n"
	return usualLetter + strings.Repeat(prose, (size-len(usualLetter))/len(prose)+1)
}

type quiet struct{}

func (quiet) Infof(string, ...any)      {}
func (quiet) Errorf(string, ...any)     {}
func (quiet) Fatalf(f string, a ...any) { panic(fmt.Sprintf(f, a...)) }

// shop is a filter that knows a sender, his domain and the recipient.
func shop(tb testing.TB) (f *Filter, signed string) {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), Logger: quiet{}})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { db.Close() })
	secret, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		tb.Fatal(err)
	}
	public, err := x509.MarshalPKIXPublicKey(&secret.PublicKey)
	if err != nil {
		tb.Fatal(err)
	}
	received, rest, _ := strings.Cut(letterOf(4<<10), "\r\n")
	var b bytes.Buffer
	if err := dkim.Sign(&b, strings.NewReader(rest), &dkim.SignOptions{Domain: "shop.example", Selector: "s", Signer: secret,
		HeaderCanonicalization: "relaxed", BodyCanonicalization: "relaxed"}); err != nil {
		tb.Fatal(err)
	}
	c := &cluster{db: db}
	known := learned.Heard{Standing: learned.Known, Since: now(), Last: now()}
	err = errors.Join(c.Learn(tb.Context(), learned.Learn{
		Attempts:  []learned.Attempt{{Login: "jansen", Who: "shop.example", Met: learned.Met{First: now() - 1, Last: now(), Passed: now()}}},
		Addresses: []learned.Address{{Login: "jansen", Domain: "jansen.example", Local: "info", Heard: known}}}),
		c.apply(func(tx kv.Tx) error { _, err := policy.PutKey{Secret: make([]byte, 32)}.Apply(tx, now()); return err }))
	if err != nil {
		tb.Fatal(err)
	}
	h := host.System()
	h.DNS = zone{"shop.example": "v=spf1 ip4:192.0.2.0/24 -all", "_dmarc.shop.example": "v=DMARC1; p=reject",
		"s._domainkey.shop.example": "v=DKIM1; p=" + base64.StdEncoding.EncodeToString(public)}
	settings := Config{RefuseAt: 2, QuarantineLife: 1e15, QuarantineShare: 25, DigestAt: "07:00", Probe: probe.Config{CallOuts: probe.CallOuts{Wait: time.Second, PerMinute: 1}}}
	f, err = New(settings, Deps{
		Host: h, Hostname: "mx.provider.example", Node: "a", Directory: directory.Reader{R: db}, Limits: func() directory.Limits { return directory.Limits{} },
		Policy: policy.Reader{R: db}, Lists: lists.Reader{R: db}, Memory: learned.Reader{R: db}, Learner: c, Version: func() uint64 { return 1 }, Now: now,
		Self: &smtpclient.Self{}, Sources: func() *smtpclient.Sources { return nil }, Log: slog.New(slog.DiscardHandler), Metrics: metric.New(),
	})
	if err != nil {
		tb.Fatal(err)
	}
	return f, received + "\r\n" + b.String()
}

var (
	someone = policy.Visitor{Client: netip.MustParseAddrPort("192.0.2.7:25"), Helo: "mail.shop.example", From: "anna@shop.example"}
	jansen  = directory.Destination{Kind: directory.Customer, Account: &directory.Account{Login: "jansen", Filtered: true}, Domain: &directory.Domain{Name: "jansen.example", Login: "jansen"}}
)

// arrived is a message behind the field that the edge has put in front.
func arrived(s string) policy.Text {
	text := textOf(s)
	text.Ours = 1
	return text
}

// come brings a message through the whole chain.
func come(tb testing.TB, f *Filter, text policy.Text) policy.Outcome {
	v := f.Visit(someone)
	if err := errors.Join(v.Sender(tb.Context()), v.Recipient(tb.Context(), "info@jansen.example", jansen)); err != nil {
		tb.Fatal(err)
	}
	out, err := v.Message(tb.Context(), []mail.Address{"info@jansen.example"}, text)
	if err != nil {
		tb.Fatal(err)
	}
	return out[0]
}

func TestALetterPassesTheWholeChain(t *testing.T) {
	f, signed := shop(t)
	o := come(t, f, arrived(signed))
	for _, want := range []string{"spf=pass", "dkim=pass", "dmarc=pass"} {
		if o.Verdict != policy.Accept || !strings.Contains(o.Fields, want) {
			t.Errorf("%s for %s: want %s in\n%s", o.Verdict, o.Why, want, o.Fields)
		}
	}
}

// Else one message would take as much memory as 64 KB for each of its recipients, and some of them
// would have no mark, for want of room in the command that stores it.
func TestAMessageForAThousandCustomersIsMarkedForAll(t *testing.T) {
	f, _ := shop(t)
	v := f.Visit(someone)
	for i := range 1000 {
		to := mail.Address(fmt.Sprintf("info@customer%d.example", i))
		v.to = append(v.to, addressee{to: to, domain: to.Domain(), account: jansen.Account, rules: &policy.Rules{Subject: "[spam]", SpamScore: 100, CertainScore: 100}})
	}
	text := arrived("Received: x\r\nX-Filler: " + strings.Repeat("x", 20_000) + "\r\nSubject: hello\r\n\r\n")
	l := &look{Visit: v, text: text, own: make([][]policy.Finding, len(v.to)), fields: []string{"X-Engine: " + strings.Repeat("x", 20_000) + "\r\n"}}
	l.read(t.Context())
	l.finds(policy.Finding{Class: policy.Decided, Asks: policy.Tag})
	out, err := l.outcomes()
	if err != nil {
		t.Fatal(err)
	}
	all := 0
	for i := range out {
		if all += len(out[i].Fields); !strings.Contains(out[i].Fields, policy.SpamFlag) {
			t.Fatalf("copy %d has %q", i, out[i].Fields)
		}
	}
	if all > maxMarks {
		t.Errorf("there are %d bytes in front of all copies", all)
	}
}

func TestAMilterPutsOneRecipientOff(t *testing.T) {
	l := &look{Visit: &Visit{to: []addressee{{to: "a@jansen.example"}, {to: "b@jansen.example"}}}, own: make([][]policy.Finding, 2)}
	l.judged(&scanner.Result{Refused: []scanner.Refusal{{To: "a@jansen.example", Reply: mail.Reply{Code: 451}}, {To: "b@jansen.example", Reply: mail.Reply{Code: 550}}}})
	if l.own[0][0].Asks != policy.Defer || l.own[1][0].Asks != policy.Reject {
		t.Errorf("%+v", l.own)
	}
}

// interrupted are rows; something else happens while those of a domain are read.
type interrupted struct {
	kv.Reader
	once *sync.Once
	by   func()
}

func (r interrupted) Get(key []byte) ([]byte, error) {
	if bytes.HasSuffix(key, []byte("/jansen.example")) {
		r.once.Do(r.by)
	}
	return r.Reader.Get(key)
}

func TestAReloadCountsForWhoIsJustLookedUp(t *testing.T) {
	f, _ := shop(t)
	c := f.set.Load().Config
	c.Defaults = []string{"spam=reject"}
	f.deps.Policy.R = interrupted{f.deps.Policy.R, new(sync.Once), func() {
		if err := f.SetConfig(c); err != nil {
			t.Error(err)
		}
	}}
	if _, err := f.rulesOf(jansen); err != nil {
		t.Fatal(err)
	}
	if r, err := f.rulesOf(jansen); err != nil || r.Spam != policy.Reject {
		t.Errorf("after the reload his spam is still to be %s: %v", r.Spam, err)
	}
}

// Run with -race.
func TestMailComesWhileSettingsChange(t *testing.T) {
	f, signed := shop(t)
	c := f.set.Load().Config
	var all sync.WaitGroup
	for range 4 {
		all.Go(func() {
			for range 30 {
				if f.Connect(someone.Client.Addr()) != nil {
					t.Error("he is refused")
				}
				come(t, f, arrived(signed))
			}
		})
	}
	for i := range 60 {
		c.Defaults, c.Sealers = []string{fmt.Sprint("spam-score=", 90+i)}, []string{fmt.Sprintf("list%d.example", i)}
		if err := f.SetConfig(c); err != nil {
			t.Error(err)
		}
	}
	all.Wait()
}

// However often a server tries again, one of its tries must be in the right hour.
func TestWhoeverTriesAgainHasHisTurn(t *testing.T) {
	for _, every := range []time.Duration{15 * time.Minute, time.Hour, 4 * time.Hour, 6 * time.Hour} {
		for i := range 100 {
			to, began, passed := mail.Address(fmt.Sprintf("name%d@jansen.example", i)), mail.At(time.Unix(1_800_000_000, 0)), time.Duration(0)
			for !hasTurn(to, began.Add(passed)) && passed < 5*24*time.Hour {
				passed += every
			}
			if passed >= 5*24*time.Hour {
				t.Fatalf("who tries every %s never gets through to %s", every, to)
			}
		}
	}
}

func TestRulesOfSoManyCustomersAreKept(t *testing.T) {
	tier.LongUnderRace(t)
	f, _ := shop(t)
	for i := range maxWishes + 10 {
		if _, err := f.rulesOf(directory.Destination{Account: &directory.Account{Login: mail.Login(fmt.Sprint("c", i))}}); err != nil {
			t.Fatal(err)
		}
	}
	if n := len(f.wishes.rules); n == 0 || n > maxWishes {
		t.Errorf("those of %d", n)
	}
}

// used is the processor time of this process so far: by the clock a busy machine says little.
func used(tb testing.TB) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		tb.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// BenchmarkChain is what a message of 4 KiB costs, as a whole and in each stage, when DNS has
// answered before.
func BenchmarkChain(b *testing.B) {
	f, signed := shop(b)
	plain, ctx := arrived(letterOf(4<<10)), b.Context()
	run := func(name string, do func()) {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			before := used(b)
			for b.Loop() {
				do()
			}
			b.ReportMetric(float64((used(b)-before).Nanoseconds())/float64(b.N), "cpu-ns/op")
		})
	}
	run("all", func() { come(b, f, plain) })
	run("all/signed", func() { come(b, f, arrived(signed)) })

	v := f.Visit(someone)
	run("at MAIL", func() { v.Sender(ctx) })
	run("SPF", func() { v.spf = nil; v.sender(ctx) })
	v.Recipient(ctx, "info@jansen.example", jansen)
	who := &v.to[0]
	for i, name := range []string{"blocked", "exists", "greylisted"} {
		run("at RCPT/"+name, func() {
			if err := atRcpt[i].ask(v, ctx, who); err != nil {
				b.Fatal(err)
			}
		})
	}
	newLook := func(text policy.Text) *look {
		l := &look{Visit: v, text: text, own: make([][]policy.Finding, 1)}
		l.read(ctx)
		return l
	}
	l := newLook(plain)
	for _, stage := range atData {
		run(stage.name, func() {
			l.found, l.own[0], l.views = nil, nil, nil
			stage.look(l, ctx)
		})
	}
	l = newLook(arrived(signed))
	run("proof/signed", func() { l.proof(ctx) })
	run("outcomes", func() { l.outcomes() })
}

// A customer with the filter has one domain that is only passed on.
func TestADomainCanDoWithoutTheFilter(t *testing.T) {
	f, signed := shop(t)
	err := f.deps.Learner.(*cluster).apply(func(tx kv.Tx) error {
		_, err := policy.Put{Whose: policy.Whose{Login: "jansen", Domain: "jansen.example"}, Set: policy.Settings{"filtering": "off"}}.Apply(tx)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if o := come(t, f, arrived(signed)); o.Verdict != policy.Accept || o.Fields != "" {
		t.Errorf("it was looked at: %+v", o)
	}
	other := jansen
	other.Domain = &directory.Domain{Name: "other.example", Login: "jansen"}
	if r, err := f.rulesOf(other); err != nil || r.Off {
		t.Errorf("his other domain is without it, too: %v", err)
	}
}

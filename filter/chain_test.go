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

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/probe"
	"bsmtpd/filter/scanner"
	"bsmtpd/filter/votes"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool/history"
)

// txtZone is a host.DNS with only TXT records.
type txtZone map[string]string

func (z txtZone) TXT(_ context.Context, name string) ([]string, error) {
	if msg := z[strings.TrimSuffix(name, ".")]; msg != "" {
		return []string{msg}, nil
	}
	return nil, host.NotFoundError(name, host.ErrNoName)
}

func (txtZone) MX(_ context.Context, name string) ([]*net.MX, bool, error) {
	return nil, false, host.NotFoundError(name, host.ErrNoName)
}

func (txtZone) Addrs(_ context.Context, name string) ([]netip.Addr, bool, error) {
	return nil, false, host.NotFoundError(name, host.ErrNoName)
}

func (txtZone) PTR(_ context.Context, a netip.Addr) ([]string, error) {
	return nil, host.NotFoundError(a.String(), host.ErrNoName)
}

// sampleHeader is the header that messageOfSize uses.
const sampleHeader = "Received: from mail.shop.example by mx.provider.example; Fri, 18 Dec 2026 12:00:00 +0000\r\n" +
	"Date: Fri, 18 Dec 2026 12:00:00 +0000\r\nFrom: \"The shop\" <anna@shop.example>\r\nTo: info@jansen.example\r\nSubject: The second machine\r\n" +
	"Message-ID: <20261218120000.4ABCDEF@shop.example>\r\nMIME-Version: 1.0\r\nContent-Type: text/plain; charset=utf-8\r\n\r\n"

func messageOfSize(size int) string {
	const prose = "We could meet on Monday, if you have the drawings ready;\r\notherwise Peter sends them to the workshop, and I call you\r\nabout the price of the second machine.\r\n\r\n"
	return sampleHeader + strings.Repeat(prose, (size-len(sampleHeader))/len(prose)+1)
}

// alternativeMessage returns a 4 KiB message that has its text both as plain text and as HTML.
func alternativeMessage() string {
	header, text, _ := strings.Cut(messageOfSize(2<<10), "\r\n\r\n")
	return strings.Replace(header, "text/plain; charset=utf-8", "multipart/alternative; boundary=part", 1) +
		"\r\n\r\n--part\r\nContent-Type: text/plain; charset=utf-8\r\n\r\n" + text +
		"--part\r\nContent-Type: text/html; charset=utf-8\r\n\r\n<html><body><p>" + strings.ReplaceAll(text, "\r\n\r\n", "</p>\r\n<p>") +
		"</p></body></html>\r\n--part--\r\n"
}

type nopLogger struct{}

func (nopLogger) Infof(string, ...any)      {}
func (nopLogger) Errorf(string, ...any)     {}
func (nopLogger) Fatalf(f string, a ...any) { panic(fmt.Sprintf(f, a...)) }

// sampleSenderKey returns the sample sender's DKIM key, which is slow to generate.
var sampleSenderKey = sync.OnceValues(func() (*rsa.PrivateKey, error) { return rsa.GenerateKey(rand.Reader, 2048) })

// newWarmFilter returns a Filter for which the sample sender has passed greylisting and the recipient is verified,
// along with a DKIM-signed message.
func newWarmFilter(tb testing.TB) (f *Filter, signed string) {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), Logger: nopLogger{}})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { db.Close() })
	secret, err := sampleSenderKey()
	if err != nil {
		tb.Fatal(err)
	}
	public, err := x509.MarshalPKIXPublicKey(&secret.PublicKey)
	if err != nil {
		tb.Fatal(err)
	}
	received, rest, _ := strings.Cut(messageOfSize(4<<10), "\r\n")
	var b bytes.Buffer
	if err := dkim.Sign(&b, strings.NewReader(rest), &dkim.SignOptions{Domain: "shop.example", Selector: "s", Signer: secret,
		HeaderCanonicalization: "relaxed", BodyCanonicalization: "relaxed"}); err != nil {
		tb.Fatal(err)
	}
	c := &fakeCluster{db: db}
	known := learned.Verification{Status: learned.Known, Since: now(), Last: now()}
	err = errors.Join(c.Learn(tb.Context(), learned.Learn{
		Greylist:   []learned.GreylistUpdate{{Login: "jansen", Sender: "shop.example", Entry: learned.GreylistEntry{FirstSeen: now() - 1, LastSeen: now(), PassedAt: now()}}},
		Recipients: []learned.RecipientUpdate{{Login: "jansen", Domain: "jansen.example", Local: "info", Verification: known}}}),
		c.apply(func(tx kv.Tx) error { _, err := policy.PutKey{Secret: make([]byte, 32)}.Apply(tx, now()); return err }))
	if err != nil {
		tb.Fatal(err)
	}
	h := host.System()
	h.DNS = txtZone{"shop.example": "v=spf1 ip4:192.0.2.0/24 -all", "_dmarc.shop.example": "v=DMARC1; p=reject",
		"s._domainkey.shop.example": "v=DKIM1; p=" + base64.StdEncoding.EncodeToString(public)}
	settings := Config{DNSBLThreshold: 2, QuarantineRetention: 1e15, QuarantineShare: 25, DigestAt: "07:00", Probe: probe.Config{Callouts: probe.CalloutConfig{Wait: time.Second, PerMinute: 1}}}
	f, err = New(settings, Deps{
		Host: h, Hostname: "mx.provider.example", Node: "a", Directory: directory.Reader{R: db}, Limits: func() directory.Limits { return directory.Limits{} },
		Votes: votes.Reader{R: db}, Users: users.Reader{R: db},
		Policy: policy.Reader{R: db}, Lists: lists.Reader{R: db}, Learned: learned.Reader{R: db}, History: history.Reader{R: db}, Proposer: c, Version: func() uint64 { return 1 }, Now: now,
		Self: &smtpclient.Identity{}, Sources: func() *smtpclient.Sources { return nil }, Log: slog.New(slog.DiscardHandler), Metrics: metric.New(),
	})
	if err != nil {
		tb.Fatal(err)
	}
	return f, received + "\r\n" + b.String()
}

var (
	sampleClient = policy.Client{Addr: netip.MustParseAddrPort("192.0.2.7:25"), Helo: "mail.shop.example", From: "anna@shop.example"}
	jansen       = directory.Destination{Kind: directory.Customer, Account: &directory.Account{Login: "jansen", Filtered: true}, Domain: &directory.Domain{Name: "jansen.example", Login: "jansen"}}
	smit         = directory.Destination{Kind: directory.Customer, Account: &directory.Account{Login: "smit"}, Domain: &directory.Domain{Name: "smit.example", Login: "smit"}}
)

// receivedMessage wraps s as a message whose first header was added by the SMTP server.
func receivedMessage(s string) policy.Message {
	msg := messageOf(s)
	msg.OwnHeaders = 1
	return msg
}

// runChain runs a message through all checks and returns its outcome.
func runChain(tb testing.TB, f *Filter, msg policy.Message) policy.Outcome {
	tx := f.Begin(sampleClient)
	if err := errors.Join(tx.CheckSender(tb.Context()), tx.CheckRecipient(tb.Context(), "info@jansen.example", jansen)); err != nil {
		tb.Fatal(err)
	}
	out, err := tx.CheckMessage(tb.Context(), []mail.Address{"info@jansen.example"}, msg)
	if err != nil {
		tb.Fatal(err)
	}
	return out[0]
}

// runUnfiltered runs the checks that apply to the envelope of a message for an account without filtering.
func runUnfiltered(tb testing.TB, f *Filter) {
	tx := f.Begin(sampleClient)
	if err := errors.Join(tx.CheckSender(tb.Context()), tx.CheckRecipient(tb.Context(), "info@smit.example", smit)); err != nil || tx.NeedsScan() {
		tb.Fatalf("needs a scan: %t; error: %v", tx.NeedsScan(), err)
	}
}

func TestMessagePassesWholeChain(t *testing.T) {
	f, signed := newWarmFilter(t)
	o := runChain(t, f, receivedMessage(signed))
	for _, want := range []string{"spf=pass", "dkim=pass", "dmarc=pass"} {
		if o.Verdict != policy.Accept || !strings.Contains(o.PrependHeaders, want) {
			t.Errorf("%s for %s: want %s in\n%s", o.Verdict, o.Reason, want, o.PrependHeaders)
		}
	}
}

// Without a total limit, the prepended headers could take 64 KB per recipient, and some copies would lose their
// spam flag because the storing command would be full.
func TestAMessageForAThousandCustomersIsMarkedForAll(t *testing.T) {
	f, _ := newWarmFilter(t)
	tx := f.Begin(sampleClient)
	for i := range 1000 {
		to := mail.Address(fmt.Sprintf("info@customer%d.example", i))
		tx.rcpts = append(tx.rcpts, recipient{addr: to, domain: to.Domain(), account: jansen.Account, holder: jansen.Account, rules: &policy.Rules{SubjectPrefix: "[spam]", SpamScore: 100, CertainScore: 100}})
	}
	msg := receivedMessage("Received: x\r\nX-Filler: " + strings.Repeat("x", 20_000) + "\r\nSubject: hello\r\n\r\n")
	sc := &messageScan{Transaction: tx, msg: msg, rcptFindings: make([][]policy.Finding, len(tx.rcpts)), scannerHeaders: []string{"X-Engine: " + strings.Repeat("x", 20_000) + "\r\n"}}
	sc.parse(t.Context())
	sc.addFinding(policy.Finding{Class: policy.Forced, Action: policy.Tag})
	out, err := sc.outcomes()
	if err != nil {
		t.Fatal(err)
	}
	all := 0
	for i := range out {
		if all += len(out[i].PrependHeaders); !strings.Contains(out[i].PrependHeaders, policy.SpamFlag) {
			t.Fatalf("copy %d has %q", i, out[i].PrependHeaders)
		}
	}
	if all > maxPrependBytes {
		t.Errorf("there are %d bytes in front of all copies", all)
	}
}

func TestMilterDefersOneRecipient(t *testing.T) {
	sc := &messageScan{Transaction: &Transaction{rcpts: []recipient{{addr: "a@jansen.example"}, {addr: "b@jansen.example"}}}, rcptFindings: make([][]policy.Finding, 2)}
	sc.addScanResult(&scanner.Result{Rejected: []scanner.Rejection{{To: "a@jansen.example", Reply: mail.Reply{Code: 451}}, {To: "b@jansen.example", Reply: mail.Reply{Code: 550}}}})
	if sc.rcptFindings[0][0].Action != policy.Defer || sc.rcptFindings[1][0].Action != policy.Reject {
		t.Errorf("%+v", sc.rcptFindings)
	}
}

// hookedReader calls hook once, when the settings of jansen.example are read.
type hookedReader struct {
	kv.Reader
	once *sync.Once
	hook func()
}

func (r hookedReader) Get(key []byte) ([]byte, error) {
	if bytes.HasSuffix(key, []byte("/jansen.example")) {
		r.once.Do(r.hook)
	}
	return r.Reader.Get(key)
}

func TestReloadDuringLookupInvalidatesRules(t *testing.T) {
	f, _ := newWarmFilter(t)
	c := f.config.Load().Config
	c.Defaults = []string{"spam=reject"}
	f.deps.Policy.R = hookedReader{f.deps.Policy.R, new(sync.Once), func() {
		if err := f.SetConfig(c); err != nil {
			t.Error(err)
		}
	}}
	if _, err := f.rulesFor(jansen); err != nil {
		t.Fatal(err)
	}
	if r, err := f.rulesFor(jansen); err != nil || r.Spam != policy.Reject {
		t.Errorf("spam action after reload = %s, want reject: %v", r.Spam, err)
	}
}

// Run with -race.
func TestMailComesWhileSettingsChange(t *testing.T) {
	f, signed := newWarmFilter(t)
	c := f.config.Load().Config
	var all sync.WaitGroup
	for range 4 {
		all.Go(func() {
			for range 30 {
				if f.CheckConnection(sampleClient.Addr.Addr()) != nil {
					t.Error("the connection was rejected")
				}
				runChain(t, f, receivedMessage(signed))
			}
		})
	}
	for i := range 60 {
		c.Defaults, c.TrustedSealers = []string{fmt.Sprint("spam-score=", 90+i)}, []string{fmt.Sprintf("list%d.example", i)}
		if err := f.SetConfig(c); err != nil {
			t.Error(err)
		}
	}
	all.Wait()
}

// For any retry interval, some attempt must fall in the exempt hour.
func TestEveryRetryIntervalHitsExemptHour(t *testing.T) {
	for _, interval := range []time.Duration{15 * time.Minute, time.Hour, 4 * time.Hour, 6 * time.Hour} {
		for i := range 100 {
			to, start, elapsed := mail.Address(fmt.Sprintf("name%d@jansen.example", i)), mail.At(time.Unix(1_800_000_000, 0)), time.Duration(0)
			for !inExemptHour(to, start.Add(elapsed)) && elapsed < 5*24*time.Hour {
				elapsed += interval
			}
			if elapsed >= 5*24*time.Hour {
				t.Fatalf("a client that retries every %s never gets through to %s", interval, to)
			}
		}
	}
}

// cpuTime returns the CPU time used by this process. Wall-clock time is unreliable on a busy machine.
func cpuTime(tb testing.TB) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		tb.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// BenchmarkChain measures the cost of filtering a 4 KiB message with a warm DNS cache, in total and per stage.
func BenchmarkChain(b *testing.B) {
	f, signed := newWarmFilter(b)
	plain, ctx := receivedMessage(messageOfSize(4<<10)), b.Context()
	run := func(name string, do func()) {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			before := cpuTime(b)
			for b.Loop() {
				do()
			}
			b.ReportMetric(float64((cpuTime(b)-before).Nanoseconds())/float64(b.N), "cpu-ns/op")
		})
	}
	run("all", func() { runChain(b, f, plain) })
	run("all/signed", func() { runChain(b, f, receivedMessage(signed)) })
	alternative := receivedMessage(alternativeMessage())
	run("all/HTML", func() { runChain(b, f, alternative) })
	run("unfiltered", func() { runUnfiltered(b, f) })

	tx := f.Begin(sampleClient)
	run("at MAIL", func() { tx.CheckSender(ctx) })
	run("SPF", func() { tx.spf = nil; tx.checkSPF(ctx) })
	tx.CheckRecipient(ctx, "info@jansen.example", jansen)
	rcpt := &tx.rcpts[0]
	for i, name := range []string{"blocked", "exists", "greylisted"} {
		run("at RCPT/"+name, func() {
			if err := rcptChecks[i].run(tx, ctx, rcpt); err != nil {
				b.Fatal(err)
			}
		})
	}
	newScan := func(msg policy.Message) *messageScan {
		sc := &messageScan{Transaction: tx, msg: msg, rcptFindings: make([][]policy.Finding, 1)}
		sc.parse(ctx)
		return sc
	}
	sc := newScan(plain)
	for _, stage := range dataStages {
		run(stage.name, func() {
			sc.findings, sc.rcptFindings[0], sc.views = nil, nil, nil
			stage.run(sc, ctx)
		})
	}
	sc = newScan(receivedMessage(signed))
	run("proof/signed", func() { sc.checkAuth(ctx) })
	run("outcomes", func() { sc.outcomes() })
}

// A filtered account can turn filtering off for one of its domains.
func TestADomainCanDoWithoutTheFilter(t *testing.T) {
	f, signed := newWarmFilter(t)
	err := f.deps.Proposer.(*fakeCluster).apply(func(tx kv.Tx) error {
		_, err := policy.Put{Scope: policy.Scope{Login: "jansen", Domain: "jansen.example"}, Set: policy.Settings{"filtering": "off"}}.Apply(tx)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	if o := runChain(t, f, receivedMessage(signed)); o.Verdict != policy.Accept || o.PrependHeaders != "" {
		t.Errorf("the message was filtered: %+v", o)
	}
	other := jansen
	other.Domain = &directory.Domain{Name: "other.example", Login: "jansen"}
	if r, err := f.rulesFor(other); err != nil || r.Off {
		t.Errorf("the filter is also off for the customer's other domain: %v", err)
	}
}

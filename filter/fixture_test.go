package filter_test

import (
	"bufio"
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/capacity"
	"bsmtpd/account/directory"
	"bsmtpd/filter"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/votes"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/msgauth"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/node/config"
	"bsmtpd/server/intake"
	"bsmtpd/server/smtpd"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// fixture runs an SMTP server and a Filter on a real state store, with simulated DNS, customer servers, scanners
// and SMTP clients.
type fixture struct {
	t       *testing.T
	cfg     *config.Config
	db      *kv.Store
	filter  *filter.Filter
	reg     *metric.Registry
	dns     *fakeDNS
	net     *fakeNet
	version atomic.Uint64 // incremented on each state change
	log     syncBuffer

	mu          sync.Mutex
	copies      []storedCopy
	rejected    []history.Attempt
	storeErr    error              // if set, StoreMessage fails
	reported    []msgauth.Handling // messages counted for DMARC reports
	keepBodies  bool               // record message data in copies
	fs          host.FS            // holds tempDir, to which large messages spill
	tempDir     string
	startWorker func() (io.ReadWriteCloser, error) // nil to inspect attachments in-process

	relay       smtpd.OutboundChecker // nil if customers cannot submit mail
	provider    []mail.Domain
	readBarrier func(context.Context) error
	listSync    filter.ListSync
	sealer      atomic.Pointer[policy.Sealer]
}

// storedCopy is one queue's copy of a message, as it will be pushed.
type storedCopy struct {
	markedReason string // decision.Reason lacks the marks

	queue    spool.QueueName
	to       []mail.Recipient
	data     string
	decision history.Decision
	copy     spool.Copy

	allOrNone   bool
	fingerprint []byte // of the message, if any recipient can report it
}

type syncBuffer struct {
	mu sync.Mutex
	bytes.Buffer
}

func (s *syncBuffer) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.Buffer.Write(p)
}

func (s *syncBuffer) text() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.String()
}

// baseSettings turn off the checks that would interfere with unrelated tests.
var baseSettings = []string{"greylist=off", "recipients=off"}

// runFixture runs test in a synctest bubble. configure, if not nil, modifies the configuration first.
func runFixture(t *testing.T, configure func(*config.Config), test func(*fixture)) {
	runCustomFixture(t, func(*fixture) {}, configure, test)
}

func runCustomFixture(t *testing.T, customize func(*fixture), configure func(*config.Config), test func(*fixture)) {
	synctest.Test(t, func(t *testing.T) {
		fx := newFixture(t)
		customize(fx)
		fx.cfg.Filter.Defaults = baseSettings
		if configure != nil {
			configure(fx.cfg)
		}
		defer fx.serve()()
		test(fx)
	})
}

func newFixture(t *testing.T) *fixture {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	fx := &fixture{t: t, cfg: config.Default(), db: db, reg: metric.New(), keepBodies: true, fs: host.MemFS(vfs.NewMem()), tempDir: "tmp",
		dns: &fakeDNS{txt: map[string]string{}, a: map[string]netip.Addr{}, mx: map[string]string{}, ptr: map[netip.Addr]string{}}, net: newFakeNet()}
	fx.version.Store(1)
	fx.cfg.SMTPD.Listen, fx.cfg.SMTPD.GreetWait = []string{"edge:25"}, 0
	fx.apply(func(tx kv.Tx) error {
		_, err := policy.PutKey{Secret: []byte("sixteen bytes...")}.Apply(tx, fx.now())
		return err
	})
	return fx
}

// serve starts the Filter and the SMTP server, and returns a function that stops them.
func (fx *fixture) serve() (stop func()) {
	fx.t.Helper()
	limits := func() directory.Limits {
		return directory.Limits{Quota: 100 << 20, QuotaFiltered: 1 << 30, SessionLifetime: 24 * time.Hour}
	}
	h := host.Host{Net: fx.net, DNS: fx.dns, FS: fx.fs, StartWorker: fx.startWorker, Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(1, 2)) }}
	log := slog.New(slog.NewTextHandler(&fx.log, nil))
	dir := directory.Reader{R: fx.db, ProviderDomains: fx.provider}
	f, err := filter.New(fx.cfg.Filter, filter.Deps{Host: h, Hostname: "mx.provider.example", Node: "mx1", Directory: dir, Limits: limits,
		Votes: votes.Reader{R: fx.db}, Users: users.Reader{R: fx.db},
		Policy: policy.Reader{R: fx.db}, Lists: lists.Reader{R: fx.db}, History: history.Reader{R: fx.db}, ListSync: fx.listSync, Proposer: fx, ReadBarrier: fx.readBarrier, Version: fx.version.Load, Now: fx.now,
		Spool:         spool.Reader{R: fx.db},
		Learned:       learned.Reader{R: fx.db, LastStopped: spool.Reader{R: fx.db}.LastStopped},
		IsRelayClient: func(a netip.Addr) bool { return a.String() == formerClientIP },
		ReportDMARC:   fx.reportDMARC, Self: &smtpclient.Identity{Hostname: "mx.provider.example"}, Log: log, Metrics: fx.reg})
	fx.must(err)
	fx.filter = f
	s, err := smtpd.New(fx.cfg.SMTPD, smtpd.Deps{Host: h, Hostname: "mx.provider.example", TempDir: fx.tempDir, Queue: fx, Directory: dir, Quota: capacity.Reader{R: fx.db, Limits: limits()},
		Limits: limits, Filter: filterAdapter{f}, Outbound: fx.relay, Forwarder: fx.newForwarder(dir), DirectoryVersion: fx.version.Load, Admit: func() error { return nil }, OnRejected: fx.recordRejection,
		Log: log, MailLog: metric.NewMailLog(log), Metrics: fx.reg})
	fx.must(err)
	if fx.relay != nil {
		fx.must(s.AddRelay(smtpd.RelayConfig{Listen: fx.cfg.SMTPD.Listen, MaxMessage: 1 << 20}))
	}
	fx.must(s.Listen())
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { f.Run(ctx) })
	wg.Go(func() { s.Run(ctx) })
	return func() {
		cancel()
		wg.Wait()
		fx.net.close()
		fx.must(fx.db.Close())
	}
}

type filterAdapter struct{ *filter.Filter }

func (s filterAdapter) Begin(c policy.Client) smtpd.FilterTransaction { return s.Filter.Begin(c) }

func (fx *fixture) must(err error) {
	fx.t.Helper()
	if err != nil {
		fx.t.Fatal(err)
	}
}

func (fx *fixture) now() mail.Time { return mail.At(time.Now()) }

func (fx *fixture) apply(do func(kv.Tx) error) {
	fx.t.Helper()
	fx.mu.Lock()
	defer fx.mu.Unlock()
	tx := fx.db.Begin()
	if err := do(tx); err != nil {
		tx.Discard()
		fx.t.Fatal(err)
	}
	fx.must(tx.Commit())
	fx.version.Add(1)
}

// ProposeCommand implements command.Proposer.
func (fx *fixture) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case learned.Learn:
		return nil, fx.Learn(ctx, cmd)
	case votes.Cast:
		fx.apply(func(tx kv.Tx) error { return cmd.Apply(tx, fx.now(), cmd.Login) })
		return nil, nil
	case learned.LearnSenders:
		fx.apply(func(tx kv.Tx) error {
			return cmd.Apply(tx, fx.now(), func(mail.Login, mail.Domain) (bool, error) { return true, nil })
		})
		return nil, nil
	}
	return nil, req.Unsupported()
}

// Learn applies a learned.Learn command.
func (fx *fixture) Learn(_ context.Context, l learned.Learn) error {
	fx.apply(func(tx kv.Tx) error {
		return l.Apply(tx, fx.now(), func(mail.Login, mail.Domain) (bool, error) { return true, nil })
	})
	return nil
}

func (fx *fixture) StoreMessage(_ context.Context, msg intake.Message, body io.Reader) (spool.EnqueueResult, error) {
	if fx.storeErr != nil {
		return spool.EnqueueResult{}, fx.storeErr
	}
	a, hist := msg.Mail, msg.History
	var data bytes.Buffer
	dst := io.Writer(&data)
	if !fx.keepBodies {
		dst = io.Discard
	}
	if n, err := io.Copy(dst, body); err != nil || n != a.Enqueue.Size {
		fx.t.Errorf("read %d of %d octets: %v", n, a.Enqueue.Size, err)
	}
	fx.mu.Lock()
	defer fx.mu.Unlock()
	for i, target := range a.Enqueue.Targets {
		c := storedCopy{queue: target.Queue, to: target.To, data: data.String(), allOrNone: a.AllOrNone, fingerprint: hist.Fingerprint}
		if len(a.Copies) > 0 {
			if fx.keepBodies {
				c.data = a.Copies[i].PrependHeaders + data.String()[a.Copies[i].SkipBytes:]
			}
			c.decision, c.copy = hist.Decisions[i], a.Copies[i]
			c.markedReason = c.decision.Reason
			c.decision.Reason = mail.RevealContent(c.markedReason)
			fx.assertKnownCause(&history.Attempt{Verdict: c.decision.Verdict, Reason: c.decision.Reason, Cause: c.decision.Cause})
		}
		fx.copies = append(fx.copies, c)
	}
	return spool.EnqueueResult{ID: mail.NewID(uint64(len(fx.copies)), 0), Targets: make([]spool.TargetResult, len(a.Enqueue.Targets))}, nil
}

// scoreReasons matches reasons that consist of a score or a scanner's own text. Only these may fall back on the
// generic spam explanation for customers.
var scoreReasons = regexp.MustCompile(`\(\d+\.\d\)|^(rspamd|clamd|sieve|milter\S*)\b`)

// assertKnownCause fails the test if the portal has no explanation for a verdict's reason.
func (fx *fixture) assertKnownCause(a *history.Attempt) {
	if a.Reason != "" && a.Cause.Code == "" {
		fx.t.Errorf("no cause is stored for %q (%s)", a.Reason, a.Reply)
	}
	cause := policy.Cause(a.Cause.Code)
	if a.Verdict != history.Accept && cause.Public() == "" && !scoreReasons.MatchString(a.Reason) {
		fx.t.Errorf("no customer explanation for %q (%s): give it a cause from filter/policy/cause.go", a.Reason, a.Reply)
	}
	if !strings.HasSuffix(a.Reason, a.Cause.Callout) {
		fx.t.Errorf("reason %q lacks the callout refusal %q", a.Reason, a.Cause.Callout)
	}
}

func (fx *fixture) recordRejection(a history.Attempt) {
	fx.assertKnownCause(&a)
	fx.mu.Lock()
	defer fx.mu.Unlock()
	fx.rejected = append(fx.rejected, a)
}

// takeCopies returns the copies stored since the last call.
func (fx *fixture) takeCopies() []storedCopy {
	fx.mu.Lock()
	defer fx.mu.Unlock()
	out := fx.copies
	fx.copies = nil
	return out
}

// takeOne is like takeCopies, but requires exactly one copy.
func (fx *fixture) takeOne() storedCopy {
	fx.t.Helper()
	all := fx.takeCopies()
	if len(all) != 1 {
		fx.t.Fatalf("%d copies are stored, not one", len(all))
	}
	return all[0]
}

// addCustomer creates an account with the domain LOGIN.example and a route to 192.0.2.10.
func (fx *fixture) addCustomer(login mail.Login, filtered bool, settings ...string) {
	fx.t.Helper()
	fx.apply(func(tx kv.Tx) error {
		a := directory.Account{Login: login, Filtered: filtered, Route: nexthop.Route{Host: "192.0.2.10"}}
		results, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: a, IfVersion: directory.AnyVersion}}}.Apply(tx, fx.now())
		if err != nil || results[0].Err() != nil {
			return errors.Join(err, results[0].Err())
		}
		d := directory.Domain{Name: mail.Domain(login + ".example"), Login: login}
		results, err = directory.PutDomains{Items: []directory.PutDomain{{Domain: d, IfVersion: directory.AnyVersion}}}.Apply(tx, fx.now())
		return errors.Join(err, results[0].Err())
	})
	fx.setPolicy(login, settings...)
}

func (fx *fixture) setPolicy(login mail.Login, settings ...string) {
	fx.t.Helper()
	s, err := policy.Parse(settings)
	fx.must(err)
	fx.apply(func(tx kv.Tx) error {
		_, err := policy.Put{Scope: policy.Scope{Login: login}, Set: s}.Apply(tx)
		return err
	})
}

func (fx *fixture) addListEntry(e lists.Entry) {
	fx.t.Helper()
	fx.apply(func(tx kv.Tx) error {
		results, err := lists.Put{Items: []lists.Item{{Entry: e}}, By: "an operator"}.Apply(tx, fx.now(), func(mail.Login, mail.Domain) error { return nil })
		return errors.Join(err, results[0].Err())
	})
}

func (fx *fixture) setOnline(login mail.Login) {
	fx.apply(func(tx kv.Tx) error {
		_, err := directory.Event{Kind: directory.EventStart, Login: login, Session: "1", Source: "http"}.Apply(tx, fx.now(), 24*time.Hour)
		return err
	})
}

// counterValue sums the series of a counter that have the given label value, or all series if it is empty.
func (fx *fixture) counterValue(name, label string) (sum float64) {
	fx.t.Helper()
	families, err := fx.reg.Gatherer().Gather()
	fx.must(err)
	for _, f := range families {
		for _, m := range f.GetMetric() {
			has := label == ""
			for _, l := range m.GetLabel() {
				has = has || l.GetValue() == label
			}
			if f.GetName() == metric.Namespace+"_"+name && has {
				sum += m.GetCounter().GetValue()
			}
		}
	}
	return sum
}

// The default external client, sender and message.

const (
	externalIP    = "203.0.113.7"
	anna          = "anna@world.example"
	sampleMessage = "From: Anna <anna@world.example>\r\nTo: info@jansen.example\r\nSubject: the order\r\nMessage-ID: <1@world.example>\r\n" +
		"Date: Sat, 1 Jan 2000 10:00:00 +0000\r\n\r\nDear Piet,\r\n\r\nthe ten boxes that you have ordered are on their way.\r\n\r\nKind regards\r\nAnna\r\n"
)

type client struct {
	fx *fixture
	net.Conn
	r *bufio.Reader
}

// dial connects from the given IP address without reading the greeting.
func (fx *fixture) dial(from string) *client {
	c := fx.net.connect(from)
	return &client{fx, c, bufio.NewReader(c)}
}

func (c *client) readReply() string {
	var out strings.Builder
	for {
		line, err := c.r.ReadString('\n')
		out.WriteString(line)
		if err != nil || len(line) > 3 && line[3] == ' ' {
			return strings.TrimSpace(out.String())
		}
	}
}

func (c *client) cmd(format string, args ...any) string {
	c.fx.t.Helper()
	if _, err := fmt.Fprintf(c, format+"\r\n", args...); err != nil {
		c.fx.t.Fatal(err)
	}
	return c.readReply()
}

// send sends a message over SMTP. It returns the greeting or MAIL reply if that is negative, and otherwise the
// replies to rejected recipients followed by the reply to the message.
func (fx *fixture) send(client string, from mail.Address, data string, to ...string) string {
	fx.t.Helper()
	c := fx.dial(client)
	defer c.Close()
	if r := c.readReply(); !strings.HasPrefix(r, "220") {
		return r
	}
	c.cmd("EHLO mail.world.example")
	if r := c.cmd("MAIL FROM:<%s>", from); r[0] != '2' {
		return r
	}
	var replies []string
	for _, a := range to {
		if r := c.cmd("RCPT TO:<%s>", a); r[0] != '2' {
			replies = append(replies, r)
		}
	}
	if len(replies) < len(to) {
		if _, err := fmt.Fprintf(c, "BDAT %d LAST\r\n%s", len(data), data); err != nil {
			fx.t.Fatal(err)
		}
		replies = append(replies, c.readReply())
	}
	c.cmd("QUIT")
	return strings.Join(replies, "\n")
}

// sendExpect calls send and checks the prefix of each reply.
func (fx *fixture) sendExpect(client string, from mail.Address, data string, to []string, want ...string) {
	fx.t.Helper()
	got := strings.Split(fx.send(client, from, data, to...), "\n")
	for i := range max(len(got), len(want)) {
		if i >= len(got) || i >= len(want) || !strings.HasPrefix(got[i], want[i]) {
			fx.t.Fatalf("the replies are\n%s\nnot\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
	}
}

// signDKIM signs a message for domain (RFC 6376, RFC 8463) and publishes the key in the fake DNS.
func (fx *fixture) signDKIM(domain, data string) string {
	return fx.signDKIMUntil(domain, data, time.Now().AddDate(10, 0, 0))
}

// signDKIMUntil is like signDKIM, with an expiration time.
func (fx *fixture) signDKIMUntil(domain, data string, expires time.Time) string {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	base := base64.StdEncoding.EncodeToString
	fx.dns.update(func() {
		fx.dns.txt["s._domainkey."+domain] = "v=DKIM1; k=ed25519; p=" + base(key.Public().(ed25519.PublicKey))
	})
	head, body, _ := strings.Cut(data, "\r\n\r\n")
	from := ""
	for line := range strings.SplitSeq(head, "\r\n") {
		if strings.HasPrefix(line, "From:") {
			from = line + "\r\n"
		}
	}
	sum := sha256.Sum256([]byte(body))
	field := "DKIM-Signature: v=1; a=ed25519-sha256; c=simple/simple; d=" + domain + "; s=s; h=from;\r\n" +
		fmt.Sprintf(" x=%d; bh=%s; b=", expires.Unix(), base(sum[:]))
	sum = sha256.Sum256([]byte(from + field))
	return field + base(ed25519.Sign(key, sum[:])) + "\r\n" + data
}

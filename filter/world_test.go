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

	"bsmtpd/account/directory"
	"bsmtpd/filter"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/node/config"
	"bsmtpd/quota"
	"bsmtpd/server/intake"
	"bsmtpd/server/smtpd"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// world is a node's edge and filter with real rows, and the world around them: name servers,
// customers' servers, engines, and clients that speak SMTP.
type world struct {
	t      *testing.T
	cfg    *config.Config
	db     *kv.Store
	filter *filter.Filter
	reg    *metric.Registry
	dns    *names
	net    *network
	rows   atomic.Uint64 // their version
	log    safe

	mu      sync.Mutex
	copies  []stored
	refused []history.Attempt
	keep    bool    // the texts of messages, too
	fs      host.FS // for large messages, in temp
	temp    string
	cell    func() (io.ReadWriteCloser, error) // nil: files are looked into here

	relay    smtpd.Relay // nil if customers cannot submit mail
	provider []mail.Domain
	fresh    func(context.Context) error
	sealer   atomic.Pointer[policy.Sealer]
}

// stored is one queue's copy of a message, as it will be pushed.
type stored struct {
	queue spool.QueueName
	to    []mail.Recipient
	text  string
	part  history.Decision
	copy  spool.Copy
}

type safe struct {
	mu sync.Mutex
	bytes.Buffer
}

func (s *safe) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.Buffer.Write(p)
}

func (s *safe) text() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.String()
}

// plain are settings under which a story is about one thing only.
var plain = []string{"greylist=off", "recipients=off"}

// tell plays a story in a bubble, where days take no time. setUp may change the settings.
func tell(t *testing.T, setUp func(*config.Config), story func(*world)) {
	tellIn(t, func(*world) {}, setUp, story)
}

func tellIn(t *testing.T, change func(*world), setUp func(*config.Config), story func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		change(w)
		w.cfg.Filter.Defaults = plain
		if setUp != nil {
			setUp(w.cfg)
		}
		defer w.serve()()
		story(w)
	})
}

func newWorld(t *testing.T) *world {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	w := &world{t: t, cfg: config.Default(), db: db, reg: metric.New(), keep: true, fs: host.MadeFS(vfs.NewMem()), temp: "tmp",
		dns: &names{txt: map[string]string{}, a: map[string]netip.Addr{}, ptr: map[netip.Addr]string{}}, net: newNetwork()}
	w.rows.Store(1)
	w.cfg.SMTPD.Listen, w.cfg.SMTPD.GreetWait = []string{"edge:25"}, 0
	w.apply(func(tx kv.Tx) error {
		_, err := policy.PutKey{Secret: []byte("sixteen bytes...")}.Apply(tx, w.now())
		return err
	})
	return w
}

// serve starts both; the caller stops them.
func (w *world) serve() (stop func()) {
	w.t.Helper()
	limits := func() directory.Limits {
		return directory.Limits{Quota: 100 << 20, QuotaFiltered: 1 << 30, SessionLifetime: 24 * time.Hour}
	}
	h := host.Host{Net: w.net, DNS: w.dns, FS: w.fs, Cell: w.cell, Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(1, 2)) }}
	log := slog.New(slog.NewTextHandler(&w.log, nil))
	dir := directory.Reader{R: w.db, ProviderDomains: w.provider}
	f, err := filter.New(w.cfg.Filter, filter.Deps{Host: h, Hostname: "mx.provider.example", Node: "mx1", Directory: dir, Limits: limits,
		Policy: policy.Reader{R: w.db}, Lists: lists.Reader{R: w.db}, Memory: learned.Reader{R: w.db}, Learner: w, Fresh: w.fresh, Version: w.rows.Load, Now: w.now,
		Self: &smtpclient.Self{Hostname: "mx.provider.example"}, Log: log, Metrics: w.reg})
	w.must(err)
	w.filter = f
	s, err := smtpd.New(w.cfg.SMTPD, smtpd.Deps{Host: h, Hostname: "mx.provider.example", TempDir: w.temp, Queue: w, Directory: dir, Usage: quota.Reader{R: w.db},
		Limits: limits, Filter: sieve{f}, Relay: w.relay, Forwarding: w.forwarding(dir), DirectoryVersion: w.rows.Load, Admit: func() error { return nil }, Refused: w.refuses,
		Log: log, MailLog: metric.NewMailLog(log), Metrics: w.reg})
	w.must(err)
	if w.relay != nil {
		w.must(s.OpenRelay(smtpd.RelayConfig{Listen: w.cfg.SMTPD.Listen, MaxMessage: 1 << 20}))
	}
	w.must(s.Listen())
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	all.Go(func() { f.Run(ctx) })
	all.Go(func() { s.Run(ctx) })
	return func() {
		cancel()
		all.Wait()
		w.net.close()
		w.must(w.db.Close())
	}
}

type sieve struct{ *filter.Filter }

func (s sieve) Visit(by policy.Visitor) smtpd.Visit { return s.Filter.Visit(by) }

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) now() mail.Time { return mail.At(time.Now()) }

func (w *world) apply(do func(kv.Tx) error) {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	tx := w.db.Begin()
	if err := do(tx); err != nil {
		tx.Discard()
		w.t.Fatal(err)
	}
	w.must(tx.Commit())
	w.rows.Add(1)
}

// ProposeCommand implements command.Proposer.
func (w *world) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case learned.Learn:
		return nil, w.Learn(ctx, cmd)
	}
	return nil, req.Unsupported()
}

// Learn implements filter.Learner.
func (w *world) Learn(_ context.Context, l learned.Learn) error {
	w.apply(func(tx kv.Tx) error {
		return l.Apply(tx, w.now(), func(mail.Login, mail.Domain) (bool, error) { return true, nil })
	})
	return nil
}

func (w *world) StoreMessage(_ context.Context, msg intake.Message, body io.Reader) (spool.EnqueueResult, error) {
	a, seen := msg.Mail, msg.History
	var text bytes.Buffer
	kept := io.Writer(&text)
	if !w.keep {
		kept = io.Discard
	}
	if n, err := io.Copy(kept, body); err != nil || n != a.Enqueue.Size {
		w.t.Errorf("read %d of %d octets: %v", n, a.Enqueue.Size, err)
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	for i, target := range a.Enqueue.Targets {
		c := stored{queue: target.Queue, to: target.To, text: text.String()}
		if len(a.Copies) > 0 {
			if w.keep {
				c.text = a.Copies[i].PrependHeaders + text.String()[a.Copies[i].SkipBytes:]
			}
			c.part, c.copy = seen.Decisions[i], a.Copies[i]
			w.explained(c.part.Verdict, c.part.Reason, "")
		}
		w.copies = append(w.copies, c)
	}
	return spool.EnqueueResult{ID: mail.NewID(uint64(len(w.copies)), 0), Targets: make([]spool.TargetResult, len(a.Enqueue.Targets))}, nil
}

// opinions end with a score, and engines have words of their own: of these alone customers hear no other reason
// than that it looks unwanted.
var opinions = regexp.MustCompile(`\(\d+\.\d\)|^(rspamd|clamd|sieve|milter\S*)\b`)

// explained fails a story in which something happens to mail for which customers' pages have no words.
func (w *world) explained(v history.Verdict, reason, reply string) {
	if v != history.Accept && policy.CauseOf(reason, reply) == policy.CauseOther && !opinions.MatchString(reason) {
		w.t.Errorf("nobody tells the customer what %q (%s) means: add it to filter/policy/cause.go", reason, reply)
	}
}

func (w *world) refuses(a history.Attempt) {
	w.explained(a.Verdict, a.Reason, a.Reply)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.refused = append(w.refused, a)
}

// came gives what was stored since it was last asked, and is gone then.
func (w *world) came() []stored {
	w.mu.Lock()
	defer w.mu.Unlock()
	out := w.copies
	w.copies = nil
	return out
}

// one is the only copy that was stored.
func (w *world) one() stored {
	w.t.Helper()
	all := w.came()
	if len(all) != 1 {
		w.t.Fatalf("%d copies are stored, not one", len(all))
	}
	return all[0]
}

// customer is jansen with jansen.example, and so on. His server is 192.0.2.10.
func (w *world) customer(login mail.Login, filtered bool, settings ...string) {
	w.t.Helper()
	w.apply(func(tx kv.Tx) error {
		a := directory.Account{Login: login, Filtered: filtered, Route: directory.Route{Host: "192.0.2.10"}}
		done, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: a, IfVersion: directory.AnyVersion}}}.Apply(tx, w.now())
		if err != nil || done[0].Err() != nil {
			return errors.Join(err, done[0].Err())
		}
		d := directory.Domain{Name: mail.Domain(login + ".example"), Login: login}
		done, err = directory.PutDomains{Items: []directory.PutDomain{{Domain: d, IfVersion: directory.AnyVersion}}}.Apply(tx, w.now())
		return errors.Join(err, done[0].Err())
	})
	w.wants(login, settings...)
}

func (w *world) wants(login mail.Login, settings ...string) {
	w.t.Helper()
	s, err := policy.Parse(settings)
	w.must(err)
	w.apply(func(tx kv.Tx) error {
		_, err := policy.Put{Whose: policy.Whose{Login: login}, Set: s}.Apply(tx)
		return err
	})
}

func (w *world) list(e lists.Entry) {
	w.t.Helper()
	w.apply(func(tx kv.Tx) error {
		done, err := lists.Put{Items: []lists.Item{{Entry: e}}, By: "an operator"}.Apply(tx, w.now(), func(mail.Login, mail.Domain) error { return nil })
		return errors.Join(err, done[0].Err())
	})
}

func (w *world) online(login mail.Login) {
	w.apply(func(tx kv.Tx) error {
		_, err := directory.Event{Kind: directory.EventStart, Login: login, Session: "1", Source: "http"}.Apply(tx, w.now(), 24*time.Hour)
		return err
	})
}

// counted adds up a metric over the labels that have this value.
func (w *world) counted(name, label string) (sum float64) {
	w.t.Helper()
	families, err := w.reg.Gatherer().Gather()
	w.must(err)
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

// Clients.

const (
	stranger = "203.0.113.7"
	anna     = "anna@world.example"
	letter   = "From: Anna <anna@world.example>\r\nTo: info@jansen.example\r\nSubject: the order\r\nMessage-ID: <1@world.example>\r\n" +
		"Date: Sat, 1 Jan 2000 10:00:00 +0000\r\n\r\nDear Piet,\r\n\r\nthe ten boxes that you have ordered are on their way.\r\n\r\nKind regards\r\nAnna\r\n"
)

type client struct {
	w *world
	net.Conn
	r *bufio.Reader
}

// dial connects from an address; the greeting has not been read.
func (w *world) dial(from string) *client {
	c := w.net.connect(from)
	return &client{w, c, bufio.NewReader(c)}
}

func (c *client) reply() string {
	var out strings.Builder
	for {
		line, err := c.r.ReadString('\n')
		out.WriteString(line)
		if err != nil || len(line) > 3 && line[3] == ' ' {
			return strings.TrimSpace(out.String())
		}
	}
}

func (c *client) say(format string, args ...any) string {
	c.w.t.Helper()
	if _, err := fmt.Fprintf(c, format+"\r\n", args...); err != nil {
		c.w.t.Fatal(err)
	}
	return c.reply()
}

// send hands a message over as a client does, and gives the replies that count: that to MAIL if
// it is a refusal, then that of each refused recipient, then that to the message.
func (w *world) send(client string, from mail.Address, text string, to ...string) string {
	w.t.Helper()
	c := w.dial(client)
	defer c.Close()
	if r := c.reply(); !strings.HasPrefix(r, "220") {
		return r
	}
	c.say("EHLO mail.world.example")
	if r := c.say("MAIL FROM:<%s>", from); r[0] != '2' {
		return r
	}
	var said []string
	for _, a := range to {
		if r := c.say("RCPT TO:<%s>", a); r[0] != '2' {
			said = append(said, r)
		}
	}
	if len(said) < len(to) {
		if _, err := fmt.Fprintf(c, "BDAT %d LAST\r\n%s", len(text), text); err != nil {
			w.t.Fatal(err)
		}
		said = append(said, c.reply())
	}
	c.say("QUIT")
	return strings.Join(said, "\n")
}

// sends is send, and checks how each of the replies begins.
func (w *world) sends(client string, from mail.Address, text string, to []string, want ...string) {
	w.t.Helper()
	got := strings.Split(w.send(client, from, text, to...), "\n")
	for i := range max(len(got), len(want)) {
		if i >= len(got) || i >= len(want) || !strings.HasPrefix(got[i], want[i]) {
			w.t.Fatalf("the replies are\n%s\nnot\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
	}
}

// signed is a message with a signature of its domain (RFC 6376, RFC 8463), whose key is in DNS then.
func (w *world) signed(domain, text string) string {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	base := base64.StdEncoding.EncodeToString
	w.dns.set(func() {
		w.dns.txt["s._domainkey."+domain] = "v=DKIM1; k=ed25519; p=" + base(key.Public().(ed25519.PublicKey))
	})
	head, body, _ := strings.Cut(text, "\r\n\r\n")
	from := ""
	for line := range strings.SplitSeq(head, "\r\n") {
		if strings.HasPrefix(line, "From:") {
			from = line + "\r\n"
		}
	}
	sum := sha256.Sum256([]byte(body))
	field := "DKIM-Signature: v=1; a=ed25519-sha256; c=simple/simple; d=" + domain + "; s=s; h=from;\r\n bh=" + base(sum[:]) + "; b="
	sum = sha256.Sum256([]byte(from + field))
	return field + base(ed25519.Sign(key, sum[:])) + "\r\n" + text
}

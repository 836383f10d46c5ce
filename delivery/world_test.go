package delivery

import (
	"context"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"

	"bsmtpd/account/directory"
	"bsmtpd/delivery/session"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// world is a spool with real rows, moved by real moves without a log, and a made-up
// network. Its methods are what happens in a story.
type world struct {
	t   *testing.T
	net *memNet
	dns *memDNS
	dir *memDirectory
	reg *metric.Registry

	db     *kv.Store
	mu     sync.Mutex // guards what follows, and orders the moves
	index  uint64
	ahead  atomic.Int64 // how far machine time is ahead of the right time
	down   error        // what every command answers, while it is set
	hook   func(command any)
	jam    func() Arrivals // of new mail; nil: there is none
	pusher *Pusher
	keeper *Housekeeper // nil: nobody keeps house
	others []*Pusher    // of the other nodes, if there are any
	copies []spool.Copy // of what is queued from now on; nil: as it comes
	cancel context.CancelFunc
	ended  chan struct{}
}

func testConfig() Config {
	return Config{Sessions: 50, SessionsPerNetwork: 0, MaxWaiting: 1000, ConnectionsPerAccount: 1, Connecting: 100, ConnectionsPerDestination: 20, OutPort: 25,
		ConnectTimeout: 10 * time.Second, GreetingTimeout: time.Minute, CommandTimeout: 5 * time.Minute, DataTimeout: 10 * time.Minute,
		SessionLimit: time.Hour, MessageLimit: 6 * time.Hour, Linger: 200 * time.Millisecond, WindowMessages: 100, WindowBytes: 1 << 20,
		ClaimLife: 10 * time.Minute, ReportEvery: 50 * time.Millisecond, StopTimeout: 20 * time.Second, PixPause: 200 * time.Millisecond}
}

// story runs a test in a bubble with faked time.
func story(t *testing.T, tell func(t *testing.T, w *world), change ...func(*Config)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, change...)
		defer w.close()
		tell(t, w)
	})
}

func newWorld(t *testing.T, change ...func(*Config)) *world {
	w := emptyWorld(t)
	w.pusher = New(w.config(change...), w.deps("n1", w.reg))
	w.pusher.Spool = w
	w.start()
	return w
}

// emptyWorld has nobody yet who pushes.
func emptyWorld(t *testing.T) *world {
	db, err := kv.Open("/db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 256 << 10, Logger: quiet{}})
	if err != nil {
		t.Fatal(err)
	}
	return &world{t: t, net: newMemNet(), dns: &memDNS{}, dir: &memDirectory{accounts: map[mail.Login]directory.Account{},
		domains: map[mail.Domain]directory.Domain{}}, reg: metric.New(), db: db, index: 100, ended: make(chan struct{})}
}

func (w *world) config(change ...func(*Config)) Config {
	w.t.Helper()
	cfg := testConfig()
	for _, c := range change {
		c(&cfg)
	}
	if err := cfg.Check(); err != nil {
		w.t.Fatal(err)
	}
	return cfg
}

// deps are a node's, its spool aside.
func (w *world) deps(node string, reg *metric.Registry) Deps {
	return Deps{Host: w.host(), Self: Self{node, smtpclient.Identity{Hostname: "bsmtp.example.net",
		ListenAddrs: func() []netip.AddrPort { return []netip.AddrPort{netip.MustParseAddrPort("198.51.100.1:25")} }}},
		Mailboxes: w, Rows: spool.Reader{R: w.db}, Directory: w.dir, Settings: spool.DefaultSettings, Now: w.now, Arrivals: w.arrivals,
		Log: slog.New(slog.NewTextHandler(w.t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})), MailLog: metric.NewMailLog(slog.New(slog.DiscardHandler)), Metrics: reg}
}

// arrivals is what cluster.Node.Arrivals gives.
func (w *world) arrivals() Arrivals {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.jam == nil {
		return Arrivals{}
	}
	return w.jam()
}

// now is what cluster.Node.Now gives.
func (w *world) now() mail.Time { return mail.At(time.Now().Add(time.Duration(w.ahead.Load()))) }

type quiet struct{}

func (quiet) Infof(string, ...any)      {}
func (quiet) Errorf(string, ...any)     {}
func (quiet) Fatalf(f string, a ...any) { panic(f) }

func (w *world) host() host.Host {
	return host.Host{Net: w.net, DNS: w.dns, Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(1, 2)) }}
}

func (w *world) start() {
	ctx, cancel := context.WithCancel(context.Background())
	w.cancel = cancel
	go func() {
		w.pusher.Run(ctx)
		close(w.ended)
	}()
}

func (w *world) stop() {
	w.cancel()
	<-w.ended
}

func (w *world) close() {
	w.stop()
	for _, m := range w.dir.servers {
		m.close()
	}
	if err := w.db.Close(); err != nil {
		w.t.Error(err)
	}
}

// move applies one command and hands out its effects, as the cluster does.
func (w *world) move(command any, f func(*spool.Txn) error) error {
	w.mu.Lock()
	if w.hook != nil {
		w.hook(command)
	}
	if w.down != nil {
		defer w.mu.Unlock()
		return w.down
	}
	w.index++
	place := 0
	b := w.db.Begin()
	m := &spool.Txn{Tx: b, Now: w.now(), Settings: spool.DefaultSettings(),
		NewID:  func() mail.ID { place++; return mail.NewID(w.index, place) },
		Charge: func(spool.QueueName, int64) (spool.TargetResult, error) { return spool.TargetResult{}, nil },
		Refund: func(spool.QueueName, int64, int64) error { return nil }}
	err := f(m)
	if err == nil {
		err = b.Commit()
	} else {
		b.Discard()
	}
	w.mu.Unlock()
	for _, p := range append([]*Pusher{w.pusher}, w.others...) {
		for _, e := range m.Effects {
			switch e.Kind {
			case spool.EffectDue:
				p.Wake(e.Queue, e.Cause)
			case spool.EffectStop:
				p.Stop(e.Queue)
			case spool.EffectResumed:
				if w.keeper != nil {
					w.keeper.Resumed()
				}
			}
		}
	}
	return err
}

func (w *world) Claim(_ context.Context, c spool.Claim) (r spool.ClaimResult, err error) {
	err = w.move(c, func(m *spool.Txn) (err error) { r, err = c.Apply(m); return })
	return
}

func (w *world) Settle(_ context.Context, c spool.Settle) (r spool.SettleResult, err error) {
	err = w.move(c, func(m *spool.Txn) (err error) { r, err = c.Apply(m); return })
	return
}

// ProposeCommand implements command.Proposer.
func (w *world) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case spool.TakeOver:
		return w.TakeOver(ctx, cmd)
	case spool.Sweep:
		return w.Sweep(ctx, cmd)
	case spool.Trigger:
		return w.Trigger(ctx, cmd)
	}
	return nil, req.Unsupported()
}

func (w *world) TakeOver(_ context.Context, c spool.TakeOver) (r spool.ClaimResult, err error) {
	err = w.move(c, func(m *spool.Txn) error { r, err = c.Apply(m); return err })
	return r, err
}

func (w *world) Blame(_ context.Context, c spool.SetProblem) error {
	return w.move(c, func(m *spool.Txn) error { return c.Apply(m) })
}

func (w *world) Finish(_ context.Context, c spool.Finish) (r spool.FinishResult, err error) {
	err = w.move(c, func(m *spool.Txn) (err error) { r, err = c.Apply(m); return })
	return
}

func (w *world) Sweep(_ context.Context, c spool.Sweep) (r spool.SweepResult, err error) {
	err = w.move(c, func(m *spool.Txn) (err error) { r, err = c.Apply(m); return })
	return
}

func (w *world) Expire(_ context.Context, c spool.Expire) (r spool.ExpireResult, err error) {
	err = w.move(c, func(m *spool.Txn) (err error) { r, err = c.Apply(m); return })
	return
}

func (w *world) Trigger(_ context.Context, c spool.Trigger) (r spool.TriggerResult, err error) {
	err = w.move(c, func(m *spool.Txn) (err error) { r, err = c.Apply(m); return })
	return
}

var (
	_ Spool  = (*world)(nil)
	_ Upkeep = (*world)(nil)
)

// serve starts a customer's server at 192.0.2.N:25 for account "jansen" and makes
// the account, if it is the first.
func (w *world) serve(addr string, m *mx) *mx {
	w.t.Helper()
	m.t = w.t
	l, err := w.net.Listen("tcp", addr)
	if err != nil {
		w.t.Fatal(err)
	}
	m.serve(l)
	w.dir.servers = append(w.dir.servers, m)
	return m
}

const jansensServer = "192.0.2.10:25"

// jansen is a customer with a server at 192.0.2.10.
func (w *world) jansen(m *mx) *mx {
	w.dir.put("jansen", directory.Account{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.10")}})
	return w.serve(jansensServer, m)
}

// mail queues a message for an address of the account and lets it be pushed.
func (w *world) mail(login, body string, to ...string) mail.ID {
	w.t.Helper()
	if len(to) == 0 {
		to = []string{"info@" + login + ".example"}
	}
	return w.enqueue(spool.AccountQueue(mail.Login(login)), mail.Envelope{From: "sender@example.net"}, body, to...)
}

func (w *world) enqueue(q spool.QueueName, env mail.Envelope, body string, to ...string) mail.ID {
	w.t.Helper()
	target := spool.Target{Queue: q}
	for _, a := range to {
		target.To = append(target.To, mail.Recipient{Address: mail.Address(a), Notify: notifyOf(env)})
	}
	var got spool.EnqueueResult
	var staged spool.BodyID
	if len(body) > spool.ChunkBytes {
		for i := 0; i*spool.ChunkBytes < len(body); i++ {
			chunk := body[i*spool.ChunkBytes : min(len(body), (i+1)*spool.ChunkBytes)]
			if err := w.move(nil, func(m *spool.Txn) error {
				s, err := spool.Stage{Body: staged, N: i}.Apply(m, []byte(chunk))
				staged = s.Body
				return err
			}); err != nil {
				w.t.Fatal(err)
			}
		}
	}
	err := w.move(nil, func(m *spool.Txn) (err error) {
		inline := []byte(body)
		if staged != 0 {
			inline = nil
		}
		got, err = m.EnqueueFiltered(spool.EnqueueFiltered{Enqueue: spool.Enqueue{Envelope: env, Targets: []spool.Target{target}, Size: int64(len(body)), Staged: staged}, Copies: w.copies}, inline)
		return
	})
	if err != nil || got.ID == 0 {
		w.t.Fatal("not queued:", err)
	}
	return got.ID
}

func notifyOf(env mail.Envelope) mail.Notify {
	if env.EnvID != "" { // a sender who asks for notifications
		return mail.NotifySuccess | mail.NotifyFailure
	}
	return 0
}

func (w *world) login(login string) {
	w.t.Helper()
	if err := w.move(nil, func(m *spool.Txn) error {
		_, _, err := m.LoginTrigger(spool.AccountQueue(mail.Login(login)))
		return err
	}); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) trigger(q spool.QueueName, c spool.Cause) {
	w.t.Helper()
	if err := w.move(nil, func(m *spool.Txn) error { _, err := spool.Trigger{Queue: q, Cause: c}.Apply(m); return err }); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) act(a spool.Act) (r spool.ActResult) {
	w.t.Helper()
	if err := w.move(a, func(m *spool.Txn) (err error) { r, err = a.Apply(m); return }); err != nil {
		w.t.Fatal(err)
	}
	return r
}

// pass lets time pass, and then whatever is under way come to rest.
func (w *world) pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (w *world) queue(login string) spool.Queue {
	w.t.Helper()
	q, _, err := spool.Reader{R: w.db}.Queue(spool.AccountQueue(mail.Login(login)))
	if err != nil {
		w.t.Fatal(err)
	}
	return q
}

func (w *world) messages(q spool.QueueName) (out []spool.Message) {
	w.t.Helper()
	var err error
	for m := range (spool.Reader{R: w.db}).Messages(q, 0, &err) {
		out = append(out, m)
	}
	if err != nil {
		w.t.Fatal(err)
	}
	return out
}

func (w *world) owed() []spool.PendingDSN {
	w.t.Helper()
	o, err := spool.Reader{R: w.db}.PendingDSNs(spool.DSNKey{}, 1000)
	if err != nil {
		w.t.Fatal(err)
	}
	return o
}

// left fails the test unless a queue holds n messages and has a next event if any.
func (w *world) left(q spool.QueueName, n int) []spool.Message {
	w.t.Helper()
	got := w.messages(q)
	if len(got) != n {
		row, _, _ := spool.Reader{R: w.db}.Queue(q)
		w.t.Fatalf("%d messages left in %s, want %d; last words %q", len(got), q, n, row.LastReason)
	}
	now := w.db.Snapshot() // a session may be at work
	defer now.Close()
	if without, err := (spool.Reader{R: now}).CountUnscheduled(); without != 0 || err != nil {
		w.t.Fatalf("%d queues without a next event, %v", without, err)
	}
	return got
}

// metric reads a counter or gauge, or the number of a histogram's observations.
func (w *world) metric(name string, labels ...string) float64 {
	w.t.Helper()
	return metricOf(w.t, w.reg, name, labels...)
}

func metricOf(t *testing.T, reg *metric.Registry, name string, labels ...string) float64 {
	t.Helper()
	all, err := reg.Gatherer().Gather()
	if err != nil {
		t.Fatal(err)
	}
	sum := 0.0
	for _, f := range all {
		if f.GetName() != "bsmtpd_"+name {
			continue
		}
		for _, m := range f.Metric {
			if matches(m, labels) {
				sum += m.GetCounter().GetValue() + m.GetGauge().GetValue() + float64(m.GetHistogram().GetSampleCount())
			}
		}
	}
	return sum
}

func matches(m *dto.Metric, values []string) bool {
	var have []string
	for _, l := range m.Label {
		have = append(have, l.GetValue())
	}
	for _, v := range values {
		if !strings.Contains(" "+strings.Join(have, " ")+" ", " "+v+" ") {
			return false
		}
	}
	return true
}

var _ prometheus.Gatherer = metric.New().Gatherer()

type memDirectory struct {
	mu       sync.Mutex // guards what follows
	accounts map[mail.Login]directory.Account
	domains  map[mail.Domain]directory.Domain
	servers  []*mx
	moved    mail.Time // when the last new way was set
}

var _ session.Directory = (*memDirectory)(nil)

// beforeAll is when the routes of the tests were set: what the servers there took lately they
// took since then.
const beforeAll mail.Time = -1

func (d *memDirectory) put(login mail.Login, a directory.Account) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if a.Login = login; a.Changed == 0 {
		a.Changed = beforeAll
	}
	d.accounts[login] = a
}

func (d *memDirectory) domain(name mail.Domain, login mail.Login, r directory.Route) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.domains[name] = directory.Domain{Name: name, Login: login, Route: r, Changed: beforeAll}
}

func (d *memDirectory) Account(login mail.Login) (*directory.Account, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if a, ok := d.accounts[login]; ok {
		return &a, nil
	}
	return nil, nil
}

func (d *memDirectory) Domain(name mail.Domain) (*directory.Domain, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if a, ok := d.domains[name]; ok {
		return &a, nil
	}
	return nil, nil
}

// RouteChangedSince goes by what newRoute and newQuota have done.
func (d *memDirectory) RouteChangedSince(login mail.Login, since mail.Time) (bool, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.moved >= since, nil
}

func (d *memDirectory) DomainsOf(login mail.Login) ([]directory.Domain, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	var out []directory.Domain
	for _, name := range slices.Sorted(maps.Keys(d.domains)) {
		if d.domains[name].Login == login {
			out = append(out, d.domains[name])
		}
	}
	return out, nil
}

// memDNS answers from its maps; what is in neither does not exist.
type memDNS struct {
	mx    map[string][]*net.MX
	addrs map[string][]netip.Addr
	fail  error // of every look-up
}

var _ host.DNS = (*memDNS)(nil)

func (d *memDNS) MX(_ context.Context, domain string) ([]*net.MX, bool, error) {
	if d.fail != nil {
		return nil, false, d.fail
	}
	if r, ok := d.mx[domain]; ok {
		return r, false, nil
	}
	return nil, false, &net.DNSError{Err: "no such host", Name: domain, IsNotFound: true}
}

func (d *memDNS) Addrs(_ context.Context, name string) ([]netip.Addr, bool, error) {
	if d.fail != nil {
		return nil, false, d.fail
	}
	if r, ok := d.addrs[name]; ok {
		return r, false, nil
	}
	return nil, false, &net.DNSError{Err: "no such host", Name: name, IsNotFound: true}
}

func (d *memDNS) TXT(context.Context, string) ([]string, error)     { return nil, io.EOF }
func (d *memDNS) PTR(context.Context, netip.Addr) ([]string, error) { return nil, io.EOF }

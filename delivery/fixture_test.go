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
	"bsmtpd/account/relay"
	"bsmtpd/delivery/session"
	"bsmtpd/filter/policy"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// fixture runs a Scheduler against a real spool and a simulated network. Commands are applied directly, without a Raft
// log. Its methods are the steps of a test scenario.
type fixture struct {
	t   *testing.T
	net *memNet
	dns *memDNS
	dir *memDirectory
	reg *metric.Registry

	db          *kv.Store
	work        workCounts
	commits     atomic.Uint64 // commands committed to db; only they may add to the schedule
	mu          sync.Mutex    // guards the following fields and serializes commands
	index       uint64
	clockSkew   atomic.Int64 // how far the state machine's time is ahead of the system clock
	spoolErr    error        // if not nil, every command fails with it
	onCommand   func(command any)
	statsFunc   func() EnqueueStats // nil if there is no incoming mail
	scheduler   *Scheduler
	housekeeper *Housekeeper // may be nil
	peers       []*Scheduler // the other nodes, if any
	copies      []spool.Copy // applied to newly queued messages; nil to store them unchanged
	cancel      context.CancelFunc
	done        chan struct{}
}

func testConfig() Config {
	return Config{Sessions: 50, SessionsPerNetwork: 0, MaxWaiting: 1000, ConnectionsPerAccount: 10, MaxConnecting: 100, ConnectionsPerDestination: 20, OutboundPort: 25,
		ConnectTimeout: 10 * time.Second, GreetingTimeout: time.Minute, CommandTimeout: 5 * time.Minute, DataTimeout: 10 * time.Minute,
		SessionLimit: time.Hour, MessageLimit: 6 * time.Hour, Linger: 200 * time.Millisecond, WindowMessages: 100, WindowBytes: 1 << 20,
		ClaimTTL: 10 * time.Minute, ReportInterval: 50 * time.Millisecond, StopTimeout: 20 * time.Second, PixPause: 200 * time.Millisecond}
}

// withFixture runs fn in a synctest bubble, with a fake clock.
func withFixture(t *testing.T, fn func(t *testing.T, f *fixture), opts ...func(*Config)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, opts...)
		defer f.close()
		// Wait for the scheduler's first scan. Otherwise it could find the test's first message before the wakeup for
		// that message arrives, and the late wakeup would start a second delivery attempt.
		synctest.Wait()
		fn(t, f)
	})
}

func newFixture(t *testing.T, opts ...func(*Config)) *fixture {
	f := newBareFixture(t)
	f.scheduler = New(f.config(opts...), f.deps("n1", f.reg))
	f.scheduler.Spool = f
	f.start()
	return f
}

// newBareFixture returns a fixture without a Scheduler.
func newBareFixture(t *testing.T) *fixture {
	db, err := kv.Open("/db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 256 << 10, Logger: discardLogger{}})
	if err != nil {
		t.Fatal(err)
	}
	return &fixture{t: t, net: newMemNet(), dns: &memDNS{}, dir: &memDirectory{accounts: map[mail.Login]directory.Account{},
		domains: map[mail.Domain]directory.Domain{}}, reg: metric.New(), db: db, index: 100, done: make(chan struct{})}
}

func (f *fixture) config(opts ...func(*Config)) Config {
	f.t.Helper()
	cfg := testConfig()
	for _, c := range opts {
		c(&cfg)
	}
	if err := cfg.Check(); err != nil {
		f.t.Fatal(err)
	}
	return cfg
}

// deps returns a node's dependencies, except for Spool.
func (f *fixture) deps(node string, reg *metric.Registry) Deps {
	state := &cachingState{R: countingReader{f.db, &f.work}, commits: &f.commits}
	var versions atomic.Uint64
	return Deps{Host: f.host(), Self: Self{node, smtpclient.Identity{Hostname: "bsmtp.example.net",
		ListenAddrs: func() []netip.AddrPort { return []netip.AddrPort{netip.MustParseAddrPort("198.51.100.1:25")} }}},
		Mailboxes: f, Forwards: &rerouting{fixture: f}, State: state, Directory: f.dir, Settings: spool.DefaultSettings, Now: f.now, EnqueueStats: f.enqueueStats,
		Protocol:    func() (int, error) { return spool.FollowMXVersion, nil },
		Cache:       session.NewCache(func() uint64 { return versions.Add(1) }), // the tests change the directory without notice
		DKIMDomain:  func() mail.Domain { return "provider.example" },
		AppliedTime: f.now, RemoteBodies: localBodies{}, RecipientCache: noRecipientCache{},
		CheckLag:      func() error { return nil },
		LeaderContact: func(time.Time) session.LeaderContact { return session.ContactOK },
		Signer:        func() *policy.Signer { return nil },
		SourceIPs:     func(mail.Domain) func(*spool.Sender) smtpclient.SourceIP { return nil },
		IsSuspended:   func(*spool.Message) bool { return false },
		RecordAbuse:   func(relay.Evidence) {},
		RecordFailure: func(relay.Failure) {},
		OnSourceBlock: func(session.SourceBlock) {},
		Log:           slog.New(slog.NewTextHandler(f.t.Output(), &slog.HandlerOptions{Level: slog.LevelWarn})), MailLog: metric.NewMailLog(slog.New(slog.DiscardHandler)), Metrics: reg}
}

// localBodies stands for a node without an object store.
type localBodies struct{ session.RemoteBodies }

func (localBodies) IsRemote(spool.BodyID) bool { return false }

func (localBodies) IsFailing() bool { return false }

type noRecipientCache struct{}

func (noRecipientCache) RecordPush(mail.Login, mail.Address, mail.Reply) {}

// enqueueStats simulates cluster.Node.IntakeStats.
func (f *fixture) enqueueStats() EnqueueStats {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.statsFunc == nil {
		return EnqueueStats{}
	}
	return f.statsFunc()
}

// now simulates cluster.Node.Now.
func (f *fixture) now() mail.Time { return mail.At(time.Now().Add(time.Duration(f.clockSkew.Load()))) }

type discardLogger struct{}

func (discardLogger) Infof(string, ...any)      {}
func (discardLogger) Errorf(string, ...any)     {}
func (discardLogger) Fatalf(f string, a ...any) { panic(f) }

func (f *fixture) host() host.Host {
	return host.Host{Net: f.net, DNS: f.dns, Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(1, 2)) }}
}

func (f *fixture) start() {
	ctx, cancel := context.WithCancel(context.Background())
	f.cancel = cancel
	go func() {
		f.scheduler.Run(ctx)
		close(f.done)
	}()
}

func (f *fixture) stop() {
	f.cancel()
	<-f.done
}

func (f *fixture) close() {
	f.stop()
	for _, m := range f.dir.servers {
		m.close()
	}
	if err := f.db.Close(); err != nil {
		f.t.Error(err)
	}
}

// apply applies one command and dispatches its effects, as the cluster does.
func (f *fixture) apply(command any, fn func(*spool.Txn) error) error {
	f.mu.Lock()
	if f.onCommand != nil {
		f.onCommand(command)
	}
	if f.spoolErr != nil {
		defer f.mu.Unlock()
		return f.spoolErr
	}
	f.index++
	seq := 0
	b := f.db.Begin()
	tx := &spool.Txn{Tx: countingTx{countingReader{b, &f.work}, b}, Now: f.now(), Settings: spool.DefaultSettings(),
		NewID:  func() mail.ID { seq++; return mail.NewID(f.index, seq) },
		Charge: func(spool.QueueName, int64) (spool.TargetResult, error) { return spool.TargetResult{}, nil },
		Refund: func(spool.QueueName, int64, int64) error { return nil }}
	err := fn(tx)
	if err == nil {
		err = b.Commit()
		f.commits.Add(1)
	} else {
		b.Discard()
	}
	f.mu.Unlock()
	for _, p := range append([]*Scheduler{f.scheduler}, f.peers...) {
		for _, e := range tx.Effects {
			switch e.Kind {
			case spool.EffectDue:
				p.Wake(e.Queue, e.Cause)
			case spool.EffectAbortStalled:
				p.AbortStalled(e.Queue)
			case spool.EffectRecall:
				p.Recall(e.Queue)
			case spool.EffectStop:
				p.Stop(e.Queue)
			case spool.EffectResumed:
				if f.housekeeper != nil {
					f.housekeeper.NotifyResumed()
				}
			}
		}
	}
	return err
}

func (f *fixture) Claim(_ context.Context, c spool.Claim) (r spool.ClaimResult, err error) {
	err = f.apply(c, func(tx *spool.Txn) (err error) { r, err = c.Apply(tx); return })
	return
}

func (f *fixture) Settle(_ context.Context, c spool.Settle) (r spool.SettleResult, err error) {
	err = f.apply(c, func(tx *spool.Txn) (err error) { r, err = c.Apply(tx); return })
	return
}

// ProposeCommand implements command.Proposer.
func (f *fixture) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case spool.TakeOver:
		return f.TakeOver(ctx, cmd)
	case spool.Sweep:
		return f.Sweep(ctx, cmd)
	case spool.Trigger:
		return f.Trigger(ctx, cmd)
	}
	return nil, req.Unsupported()
}

func (f *fixture) TakeOver(_ context.Context, c spool.TakeOver) (r spool.ClaimResult, err error) {
	err = f.apply(c, func(tx *spool.Txn) error { r, err = c.Apply(tx); return err })
	return r, err
}

func (f *fixture) SetProblem(_ context.Context, c spool.SetProblem) error {
	return f.apply(c, func(tx *spool.Txn) error { return c.Apply(tx) })
}

func (f *fixture) Finish(_ context.Context, c spool.Finish) (r spool.FinishResult, err error) {
	err = f.apply(c, func(tx *spool.Txn) (err error) { r, err = c.Apply(tx); return })
	return
}

func (f *fixture) Sweep(_ context.Context, c spool.Sweep) (r spool.SweepResult, err error) {
	err = f.apply(c, func(tx *spool.Txn) (err error) { r, err = c.Apply(tx); return })
	return
}

func (f *fixture) Expire(_ context.Context, c spool.Expire) (r spool.ExpireResult, err error) {
	err = f.apply(c, func(tx *spool.Txn) (err error) { r, err = c.Apply(tx); return })
	return
}

func (f *fixture) Trigger(_ context.Context, c spool.Trigger) (r spool.TriggerResult, err error) {
	err = f.apply(c, func(tx *spool.Txn) (err error) { r, err = c.Apply(tx); return })
	return
}

var (
	_ Spool             = (*fixture)(nil)
	_ HousekeepingSpool = (*fixture)(nil)
)

// serve starts m at addr on the simulated network.
func (f *fixture) serve(addr string, m *fakeMX) *fakeMX {
	f.t.Helper()
	m.t = f.t
	l, err := f.net.Listen("tcp", addr)
	if err != nil {
		f.t.Fatal(err)
	}
	m.serve(l)
	f.dir.servers = append(f.dir.servers, m)
	return m
}

const customerAddr = "192.0.2.10:25"

// addCustomer creates the account jansen and starts m as its server at customerAddr.
func (f *fixture) addCustomer(m *fakeMX) *fakeMX {
	f.dir.putAccount("jansen", directory.Account{Addresses: []netip.Addr{netip.MustParseAddr("192.0.2.10")}})
	return f.serve(customerAddr, m)
}

// enqueueFor queues a message for an account, which triggers delivery. The default recipient is info@LOGIN.example.
func (f *fixture) enqueueFor(login, body string, to ...string) mail.ID {
	f.t.Helper()
	if len(to) == 0 {
		to = []string{"info@" + login + ".example"}
	}
	return f.enqueue(spool.AccountQueue(mail.Login(login)), mail.Envelope{From: "sender@example.net"}, body, to...)
}

func (f *fixture) enqueue(q spool.QueueName, env mail.Envelope, body string, to ...string) mail.ID {
	f.t.Helper()
	target := spool.Target{Queue: q}
	for _, a := range to {
		target.To = append(target.To, mail.Recipient{Address: mail.Address(a), Notify: notifyOf(env)})
	}
	var got spool.EnqueueResult
	var staged spool.BodyID
	if len(body) > spool.ChunkBytes {
		for i := 0; i*spool.ChunkBytes < len(body); i++ {
			chunk := body[i*spool.ChunkBytes : min(len(body), (i+1)*spool.ChunkBytes)]
			if err := f.apply(nil, func(tx *spool.Txn) error {
				s, err := spool.Stage{Body: staged, N: i}.Apply(tx, []byte(chunk))
				staged = s.Body
				return err
			}); err != nil {
				f.t.Fatal(err)
			}
		}
	}
	err := f.apply(nil, func(tx *spool.Txn) (err error) {
		inline := []byte(body)
		if staged != 0 {
			inline = nil
		}
		got, err = tx.EnqueueFiltered(spool.EnqueueFiltered{Enqueue: spool.Enqueue{Envelope: env, Targets: []spool.Target{target}, Size: int64(len(body)), Staged: staged}, Copies: f.copies}, inline)
		return
	})
	if err != nil || got.ID == 0 {
		f.t.Fatal("not queued:", err)
	}
	return got.ID
}

func notifyOf(env mail.Envelope) mail.Notify {
	if env.EnvID != "" { // a sender that requests DSNs
		return mail.NotifySuccess | mail.NotifyFailure
	}
	return 0
}

func (f *fixture) login(login string) {
	f.t.Helper()
	if err := f.apply(nil, func(tx *spool.Txn) error {
		_, _, err := tx.LoginTrigger(spool.AccountQueue(mail.Login(login)))
		return err
	}); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) trigger(q spool.QueueName, c spool.Cause) {
	f.t.Helper()
	if err := f.apply(nil, func(tx *spool.Txn) error { _, err := spool.Trigger{Queue: q, Cause: c}.Apply(tx); return err }); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) act(a spool.Act) (r spool.ActResult) {
	f.t.Helper()
	if err := f.apply(a, func(tx *spool.Txn) (err error) { r, err = a.Apply(tx); return }); err != nil {
		f.t.Fatal(err)
	}
	return r
}

// advance advances the clock by d and waits until all goroutines are blocked.
func (f *fixture) advance(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

func (f *fixture) accountQueue(login string) spool.Queue {
	f.t.Helper()
	q, _, err := spool.Reader{R: f.db}.Queue(spool.AccountQueue(mail.Login(login)))
	if err != nil {
		f.t.Fatal(err)
	}
	return q
}

func (f *fixture) messages(q spool.QueueName) (out []spool.Message) {
	f.t.Helper()
	var err error
	for m := range (spool.Reader{R: f.db}).Messages(q, 0, &err) {
		out = append(out, m)
	}
	if err != nil {
		f.t.Fatal(err)
	}
	return out
}

func (f *fixture) pendingDSNs() []spool.PendingDSN {
	f.t.Helper()
	o, err := spool.Reader{R: f.db}.PendingDSNs(spool.DSNKey{}, 1000)
	if err != nil {
		f.t.Fatal(err)
	}
	return o
}

// wantQueued fails the test unless q holds n messages and every queue with mail is scheduled. It returns the
// messages.
func (f *fixture) wantQueued(q spool.QueueName, n int) []spool.Message {
	f.t.Helper()
	got := f.messages(q)
	if len(got) != n {
		row, _, _ := spool.Reader{R: f.db}.Queue(q)
		f.t.Fatalf("%d messages left in %s, want %d; last words %q", len(got), q, n, row.LastReason)
	}
	snap := f.db.Snapshot() // a session may be running
	defer snap.Close()
	if unscheduled, err := (spool.Reader{R: snap}).CountUnscheduled(); unscheduled != 0 || err != nil {
		f.t.Fatalf("%d queues without a next event, %v", unscheduled, err)
	}
	return got
}

// metric reads a counter or gauge, or the number of a histogram's observations.
func (f *fixture) metric(name string, labels ...string) float64 {
	f.t.Helper()
	return metricValue(f.t, f.reg, name, labels...)
}

func metricValue(t *testing.T, reg *metric.Registry, name string, labels ...string) float64 {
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
			if hasLabels(m, labels) {
				sum += m.GetCounter().GetValue() + m.GetGauge().GetValue() + float64(m.GetHistogram().GetSampleCount())
			}
		}
	}
	return sum
}

func hasLabels(m *dto.Metric, values []string) bool {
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
	mu           sync.Mutex // guards what follows
	accounts     map[mail.Login]directory.Account
	domains      map[mail.Domain]directory.Domain
	servers      []*fakeMX
	routeChanged mail.Time                   // time of the last route change
	pushedUntil  mail.Time                   // when the mailbox domains stopped being pushed
	deferUntil   mail.Time                   // of the domains that are not hosted
	users        map[mail.Address]mail.Login // the addresses of user mailboxes
}

var _ session.Directory = (*memDirectory)(nil)

// distantPast is the default change time of routes in tests. It precedes every delivery.
const distantPast mail.Time = -1

func (d *memDirectory) putAccount(login mail.Login, a directory.Account) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if a.Login = login; a.Changed == 0 {
		a.Changed = distantPast
	}
	d.accounts[login] = a
}

func (d *memDirectory) putDomain(name mail.Domain, login mail.Login, r nexthop.Route) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.domains[name] = directory.Domain{Name: name, Login: login, Route: r, Changed: distantPast}
}

func (d *memDirectory) Account(login mail.Login) (*directory.Account, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if a, ok := d.accounts[login]; ok {
		return &a, nil
	}
	return nil, nil
}

func (d *memDirectory) DomainFor(name mail.Domain) (*directory.Domain, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if a, ok := d.domains[name]; ok {
		return &a, nil
	}
	_, parent, _ := strings.Cut(string(name), ".")
	if a := d.domains[mail.Domain(parent)]; a.Subdomains {
		return &a, nil
	}
	return nil, nil
}

// Lookup knows address routes and the addresses in d.users, without tags.
func (d *memDirectory) Lookup(addr mail.Address) (dest directory.Destination, err error) {
	if dest.Domain, _ = d.DomainFor(addr.Domain()); dest.Domain == nil {
		d.mu.Lock()
		defer d.mu.Unlock()
		return directory.Destination{DeferUntil: d.deferUntil}, nil
	}
	dest.Kind, dest.Route = directory.Customer, dest.Domain.AddressRoute(addr.Local())
	dest.Account, _ = d.Account(dest.Domain.Login)
	d.mu.Lock()
	defer d.mu.Unlock()
	if login := d.users[addr]; login != "" {
		dest.User = &directory.Account{Login: login, Owner: dest.Domain.Login}
	}
	return dest, nil
}

func (d *memDirectory) MailboxLogins(mail.Login) ([]mail.Login, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return slices.Collect(maps.Values(d.users)), nil
}

func (d *memDirectory) RetainedRoute(mail.Login, mail.Address) (*directory.Domain, *directory.AddressRoute, error) {
	return nil, nil, nil
}

func (d *memDirectory) HasRetainedRoutes(mail.Login) (bool, error) { return false, nil }

func (d *memDirectory) PushedUntil(*directory.Account, mail.Domain) (mail.Time, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.pushedUntil, nil
}

func (d *memDirectory) DomainNames(login mail.Login, limit int) (names []mail.Domain, err error) {
	domains, err := d.DomainsOf(login)
	for _, domain := range domains[:min(limit, len(domains))] {
		names = append(names, domain.Name)
	}
	return names, err
}

// RouteChangedSince reports changes made by markRouteChanged, but not by markQuotaChanged.
func (d *memDirectory) RouteChangedSince(login mail.Login, since mail.Time) (bool, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.routeChanged >= since, nil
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

// memDNS resolves names from its maps. All other names do not exist.
type memDNS struct {
	mx    map[string][]*net.MX
	addrs map[string][]netip.Addr

	mu  sync.Mutex // guards err once lookups have begun
	err error      // if not nil, every lookup fails with it
}

func (d *memDNS) recover() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.err = nil
}

var _ host.DNS = (*memDNS)(nil)

func (d *memDNS) MX(_ context.Context, domain string) ([]*net.MX, bool, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.err != nil {
		return nil, false, d.err
	}
	if r, ok := d.mx[domain]; ok {
		return r, false, nil
	}
	return nil, false, &net.DNSError{Err: "no such host", Name: domain, IsNotFound: true}
}

func (d *memDNS) Addrs(_ context.Context, name string) ([]netip.Addr, bool, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.err != nil {
		return nil, false, d.err
	}
	if r, ok := d.addrs[name]; ok {
		return r, false, nil
	}
	return nil, false, &net.DNSError{Err: "no such host", Name: name, IsNotFound: true}
}

func (d *memDNS) TXT(context.Context, string) ([]string, error)     { return nil, io.EOF }
func (d *memDNS) PTR(context.Context, netip.Addr) ([]string, error) { return nil, io.EOF }

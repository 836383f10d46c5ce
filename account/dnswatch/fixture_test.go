package dnswatch

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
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

	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/delivery/notice"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

const (
	day          = 24 * time.Hour
	scanInterval = 2 * time.Hour // short, because each simulated minute costs real time
)

// fakeResolver is a host.DNS whose records are keyed by "NAME TYPE". A name without an MX entry gets the provider's
// MX records. The value "gone" produces NXDOMAIN, and "silent" produces a timeout.
type fakeResolver struct {
	records  sync.Map     // values are []string
	override atomic.Value // string; replaces every value, to simulate an outage
	queries  atomic.Int64 // DNS queries that a real resolver would send
}

func (r *fakeResolver) lookup(ctx context.Context, name, kind string) (values []string, err error) {
	r.queries.Add(1)
	name = normalizeHost(name)
	if v, ok := r.records.Load(name + " " + kind); ok {
		values = v.([]string)
	} else if kind == "MX" {
		values = []string{"10 mx1.provider.example.", "20 mx2.provider.example."}
	}
	if override, _ := r.override.Load().(string); override != "" {
		values = []string{override}
	}
	switch {
	case len(values) == 0:
		return nil, host.NotFoundError(name, host.ErrNoRecord)
	case values[0] == "gone":
		return nil, host.NotFoundError(name, host.ErrNoName)
	case values[0] == "silent":
		host.Sleep(ctx, 11*time.Second)
		return nil, &net.DNSError{Err: "no answer", Name: name, IsTemporary: true}
	}
	return values, nil
}

func (r *fakeResolver) MX(ctx context.Context, domain string) (out []*net.MX, _ bool, err error) {
	values, err := r.lookup(ctx, domain, "MX")
	for _, v := range values {
		mx := &net.MX{}
		fmt.Sscan(v, &mx.Pref, &mx.Host)
		out = append(out, mx)
	}
	return out, false, err
}

func (r *fakeResolver) Addrs(ctx context.Context, name string) (out []netip.Addr, _ bool, err error) {
	r.queries.Add(1) // A and AAAA
	values, err := r.lookup(ctx, name, "A")
	for _, v := range values {
		out = append(out, netip.MustParseAddr(v))
	}
	return out, false, err
}

func (r *fakeResolver) TXT(ctx context.Context, name string) ([]string, error) {
	return r.lookup(ctx, name, "TXT")
}

func (r *fakeResolver) PTR(_ context.Context, a netip.Addr) ([]string, error) {
	return nil, host.NotFoundError(a.String(), host.ErrNoName)
}

// fixture simulates a provider with two resolvers, inside a synctest bubble.
type fixture struct {
	*fakeResolver // the first resolver
	second        *fakeResolver
	t             *testing.T
	db            *kv.Store
	writeLock     chan struct{} // capacity 1; held while writing to db
	config        Config
	watcher       *Watcher

	nodesDown     atomic.Int64 // how many of the two nodes do not report their source IP
	include       atomic.Value // string: relay.spf.include
	repliesToDrop atomic.Int64 // number of commands with notices whose replies are lost
	commands      atomic.Int64
	logBytes      atomic.Int64
	notices       []string // "DOMAIN KIND"; guarded by writeLock
}

var providerMXHosts = []string{"MX1.provider.example.", "mx2.provider.example"}

func runScenario(t *testing.T, scenario func(fx *fixture)) {
	synctest.Test(t, func(t *testing.T) {
		db, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 8 << 20, MemTableBytes: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { db.Close() })
		fx := &fixture{fakeResolver: &fakeResolver{}, second: &fakeResolver{}, t: t, db: db, writeLock: make(chan struct{}, 1),
			config: Config{Enabled: true, ScanInterval: scanInterval, RecheckInterval: 30 * time.Minute, RemindAfter: 7 * scanInterval}}
		fx.publish("mx1.provider.example A", "203.0.113.1")
		fx.publish("mx2.provider.example A", "203.0.113.2")
		fx.watcher = fx.startWatcher()
		scenario(fx)
	})
}

// startWatcher starts a Watcher that acts as the leader.
func (fx *fixture) startWatcher() *Watcher {
	w := New(fx.config, providerMXHosts, Deps{Findings: fx.reader(), Directory: directory.Reader{R: fx.db}, Relay: relay.Reader{R: fx.db}, Store: fx, DNS: fx,
		SPF: func() (bool, mail.Domain) {
			include, _ := fx.include.Load().(string)
			return true, mail.Domain(include)
		},
		Sources: func(context.Context) ([]netip.Addr, bool) {
			down := fx.nodesDown.Load()
			return []netip.Addr{netip.MustParseAddr("203.0.113.25"), netip.MustParseAddr("203.0.113.26")}[:2-down], down == 0
		},
		ComposeNotice: func(r findings.Notice) (spool.Enqueue, []byte, error) {
			to := spool.Target{Queue: spool.MailboxQueue(r.Status.Login), To: []mail.Recipient{{Address: "it@office.example"}}}
			composer := notice.Composer{Hostname: "mx1.provider.example", Now: now, PortalURL: func() string { return "" }}
			return composer.DNS(r, notice.Recipients{To: []spool.Target{to}})
		},
		Now: now, Log: slog.New(slog.DiscardHandler), Metrics: metric.New()})
	ctx, stop := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { w.Run(ctx) })
	fx.t.Cleanup(func() { stop(); wg.Wait() })
	return w
}

func now() mail.Time { return mail.At(time.Now()) }

func (fx *fixture) reader() findings.Reader { return findings.Reader{R: fx.db} }

func (fx *fixture) Resolvers() []host.Resolver {
	return []host.Resolver{{Address: "first", DNS: fx.fakeResolver}, {Address: "second", DNS: fx.second}}
}

func (fx *fixture) publish(record string, values ...string) {
	fx.records.Store(record, values)
	fx.second.records.Store(record, values)
}

// fixMX restores the provider's MX records for a domain.
func (fx *fixture) fixMX(domain string) {
	fx.records.Delete(domain + " MX")
	fx.second.records.Delete(domain + " MX")
}

func (fx *fixture) apply(do func(tx kv.Tx) error) error {
	fx.writeLock <- struct{}{}
	defer func() { <-fx.writeLock }()
	tx := fx.db.Begin()
	if err := do(tx); err != nil {
		return errors.Join(err, tx.Discard())
	}
	return tx.Commit()
}

func (fx *fixture) mustApply(do func(tx kv.Tx) error) {
	fx.t.Helper()
	if err := fx.apply(do); err != nil {
		fx.t.Fatal(err)
	}
}

func (fx *fixture) RecordDNSCheck(_ context.Context, c findings.Update, envelope spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	fx.commands.Add(1)
	fx.logBytes.Add(int64(len(kv.Encode(machine.RecordDNSCheck{Update: c, Notice: envelope})) + len(body)))
	err := fx.apply(func(tx kv.Tx) error {
		d, err := directory.Reader{R: tx}.Domain(c.Status.Domain)
		if err == nil {
			err = c.Apply(tx, now(), d != nil && d.Login == c.Status.Login)
		}
		if err == nil && len(body) > 0 {
			fx.notices = append(fx.notices, fmt.Sprint(c.Status.Domain, " ", c.Notice))
		}
		return err
	})
	if err == nil && len(body) > 0 && fx.repliesToDrop.Add(-1) >= 0 {
		err = mail.Fail(mail.Unavailable, "the leader was lost")
	}
	return spool.EnqueueResult{ID: 1}, err
}

// ProposeCommand implements command.Proposer.
func (fx *fixture) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case findings.AdvanceScan:
		return nil, fx.AdvanceDNS(ctx, cmd)
	}
	return nil, req.Unsupported()
}

func (fx *fixture) AdvanceDNS(_ context.Context, c findings.AdvanceScan) error {
	fx.commands.Add(1)
	fx.logBytes.Add(int64(len(kv.Encode(c))))
	return fx.apply(c.Apply)
}

// addCustomers adds accounts with the domain LOGIN.example, and a server at 192.0.2.10.
func (fx *fixture) addCustomers(logins ...string) {
	for batch := range slices.Chunk(logins, directory.MaxBatch) {
		accounts, domains := directory.PutAccounts{By: "op"}, directory.PutDomains{By: "op"}
		for _, login := range batch {
			accounts.Items = append(accounts.Items, directory.PutAccount{Account: directory.Account{Login: mail.Login(login), Route: nexthop.Route{Host: "192.0.2.10"}}})
			domains.Items = append(domains.Items, directory.PutDomain{Domain: directory.Domain{Name: mail.Domain(login + ".example"), Login: mail.Login(login)}})
		}
		fx.mustApply(func(tx kv.Tx) error {
			_, err := accounts.Apply(tx, now())
			_, derr := domains.Apply(tx, now())
			return errors.Join(err, derr)
		})
	}
}

// addManyCustomers adds count customers and returns their logins.
func (fx *fixture) addManyCustomers(count int) (logins []string) {
	for i := range count {
		logins = append(logins, fmt.Sprintf("c%06d", i))
	}
	fx.addCustomers(logins...)
	return logins
}

// recordSentMail records an outbound message from LOGIN.example.
func (fx *fixture) recordSentMail(login string) {
	fx.mustApply(func(tx kv.Tx) error {
		_, err := (&relay.Submission{Client: relay.Client{Login: mail.Login(login)}, AccountDomain: mail.Domain(login + ".example"), Recipients: 1}).Charge(tx, now(), 100)
		return err
	})
}

// removeDomain removes LOGIN.example from its account.
func (fx *fixture) removeDomain(login string) {
	fx.mustApply(func(tx kv.Tx) error {
		d, err := directory.Reader{R: tx}.Domain(mail.Domain(login + ".example"))
		if err != nil {
			return err
		}
		return errors.Join(directory.RemoveDomain{Name: d.Name, By: "op"}.Apply(tx, now()), findings.MarkRemoved(tx, now(), findings.Key{Login: d.Login, Domain: d.Name}, d.Created, true))
	})
}

func (fx *fixture) decide(d findings.Action) {
	fx.mustApply(func(tx kv.Tx) error { return findings.Decide{Action: d}.Apply(tx, now()) })
}

// collectNotices sleeps for d and returns the notices sent since the previous call, sorted.
func (fx *fixture) collectNotices(d time.Duration) (notices []string) {
	time.Sleep(d)
	fx.mustApply(func(kv.Tx) error { notices, fx.notices = fx.notices, nil; return nil })
	slices.Sort(notices)
	return notices
}

// wantNotices checks that exactly the given notices are sent within d.
func (fx *fixture) wantNotices(d time.Duration, notices ...string) {
	fx.t.Helper()
	if got := fx.collectNotices(d); !slices.Equal(got, notices) {
		fx.t.Fatalf("within %v came %q, not %q", d, got, notices)
	}
}

func (fx *fixture) wantState(login string, state findings.State) {
	fx.t.Helper()
	row, err := fx.reader().Status(findings.Key{Login: mail.Login(login), Domain: mail.Domain(login + ".example")})
	if got, _ := row.State(); err != nil || got != state {
		fx.t.Fatalf("%s.example is %s, not %s: %+v, %v", login, got, state, row, err)
	}
}

func (fx *fixture) wantWarning(want string) {
	fx.t.Helper()
	if got := strings.Join(fx.watcher.Warnings(), "\n"); !strings.Contains(got, want) || want == "" && got != "" {
		fx.t.Fatalf("the warnings are %q, not %q", got, want)
	}
}

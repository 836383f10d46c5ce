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
	"bsmtpd/spool"
)

const (
	day   = 24 * time.Hour
	round = 2 * time.Hour // each simulated minute costs a little
)

// names is a resolver. Its records are by "NAME TYPE"; a name that ends in .example and has none has our MX
// records, unless it begins with mail. or mx. The one value "gone" is a name that is not there, and "silent" one
// that nobody answers for.
type names struct {
	records sync.Map     // of []string
	all     atomic.Value // string: stands for every value, as in an outage
	asked   atomic.Int64 // questions on the wire
}

func (n *names) ask(ctx context.Context, name, kind string) (values []string, err error) {
	n.asked.Add(1)
	name = hostName(name)
	if v, ok := n.records.Load(name + " " + kind); ok {
		values = v.([]string)
	} else if kind == "MX" {
		values = []string{"10 mx1.provider.example.", "20 mx2.provider.example."}
	}
	if all, _ := n.all.Load().(string); all != "" {
		values = []string{all}
	}
	switch {
	case len(values) == 0:
		return nil, host.NotFound(name, host.ErrNoRecord)
	case values[0] == "gone":
		return nil, host.NotFound(name, host.ErrNoName)
	case values[0] == "silent":
		host.Sleep(ctx, 11*time.Second)
		return nil, &net.DNSError{Err: "no answer", Name: name, IsTemporary: true}
	}
	return values, nil
}

func (n *names) MX(ctx context.Context, domain string) (out []*net.MX, _ bool, err error) {
	values, err := n.ask(ctx, domain, "MX")
	for _, v := range values {
		mx := &net.MX{}
		fmt.Sscan(v, &mx.Pref, &mx.Host)
		out = append(out, mx)
	}
	return out, false, err
}

func (n *names) Addrs(ctx context.Context, name string) (out []netip.Addr, _ bool, err error) {
	n.asked.Add(1) // A and AAAA
	values, err := n.ask(ctx, name, "A")
	for _, v := range values {
		out = append(out, netip.MustParseAddr(v))
	}
	return out, false, err
}

func (n *names) TXT(ctx context.Context, name string) ([]string, error) {
	return n.ask(ctx, name, "TXT")
}

func (n *names) Names(_ context.Context, a netip.Addr) ([]string, error) {
	return nil, host.NotFound(a.String(), host.ErrNoName)
}

// world is a provider with two resolvers, in a bubble.
type world struct {
	*names // the first resolver
	second *names
	t      *testing.T
	db     *kv.Store
	turn   chan struct{} // 1 deep: who has filled it changes rows
	config Config
	w      *Watcher

	older    atomic.Bool  // a member knows no such commands
	down     atomic.Int64 // so many of the two nodes do not say from where they send
	include  atomic.Value // string: relay.spf.include
	loses    atomic.Int64 // so many answers to commands with letters do not arrive
	commands atomic.Int64
	logBytes atomic.Int64
	letters  []string // "DOMAIN KIND", guarded by turn
}

var ourHosts = []string{"MX1.provider.example.", "mx2.provider.example"}

func story(t *testing.T, tell func(w *world)) {
	synctest.Test(t, func(t *testing.T) {
		db, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 8 << 20, MemTableBytes: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { db.Close() })
		w := &world{names: &names{}, second: &names{}, t: t, db: db, turn: make(chan struct{}, 1),
			config: Config{Enabled: true, Every: round, Again: 30 * time.Minute, Remind: 7 * round}}
		w.publish("mx1.provider.example A", "203.0.113.1")
		w.publish("mx2.provider.example A", "203.0.113.2")
		w.w = w.watcher()
		tell(w)
	})
}

// watcher starts one, which leads.
func (w *world) watcher() *Watcher {
	one := New(w.config, ourHosts, Deps{Rows: w.rows(), Directory: directory.Reader{R: w.db}, Relay: relay.Reader{R: w.db}, Keeper: w, DNS: w,
		SPF: func() (bool, mail.Domain) {
			include, _ := w.include.Load().(string)
			return true, mail.Domain(include)
		},
		Sources: func(context.Context) ([]netip.Addr, bool) {
			down := w.down.Load()
			return []netip.Addr{netip.MustParseAddr("203.0.113.25"), netip.MustParseAddr("203.0.113.26")}[:2-down], down == 0
		},
		Write: func(n findings.Notice) (spool.Enqueue, []byte, error) {
			to := spool.Target{Queue: spool.MailboxQueue(n.Status.Login), To: []mail.Recipient{{Address: "it@office.example"}}}
			return notice.AboutDNS(n, notice.People{To: []spool.Target{to}}, "mx1.provider.example", "", now())
		},
		Now: now, Log: slog.New(slog.DiscardHandler), Metrics: metric.New()})
	ctx, stop := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { one.Run(ctx) })
	w.t.Cleanup(func() { stop(); wg.Wait() })
	return one
}

func now() mail.Time { return mail.At(time.Now()) }

func (w *world) rows() findings.Reader { return findings.Reader{R: w.db} }

func (w *world) Each() []host.Resolver {
	return []host.Resolver{{Address: "first", DNS: w.names}, {Address: "second", DNS: w.second}}
}

func (w *world) publish(record string, values ...string) {
	w.records.Store(record, values)
	w.second.records.Store(record, values)
}

// mend gives a domain our MX records.
func (w *world) mend(domain string) {
	w.records.Delete(domain + " MX")
	w.second.records.Delete(domain + " MX")
}

func (w *world) apply(do func(tx kv.Tx) error) error {
	w.turn <- struct{}{}
	defer func() { <-w.turn }()
	tx := w.db.Begin()
	if err := do(tx); err != nil {
		return errors.Join(err, tx.Discard())
	}
	return tx.Commit()
}

func (w *world) must(do func(tx kv.Tx) error) {
	w.t.Helper()
	if err := w.apply(do); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) MayWatch() error {
	if w.older.Load() {
		return errors.New("node old runs an older build")
	}
	return nil
}

func (w *world) NoteDNS(_ context.Context, c findings.Update, letter spool.Enqueue, body []byte) (spool.EnqueueResult, error) {
	w.commands.Add(1)
	w.logBytes.Add(int64(len(kv.Encode(machine.Looked{Note: c, Letter: letter})) + len(body)))
	err := w.apply(func(tx kv.Tx) error {
		d, err := directory.Reader{R: tx}.Domain(c.Status.Domain)
		if err == nil {
			err = c.Apply(tx, now(), d != nil && d.Login == c.Status.Login)
		}
		if err == nil && len(body) > 0 {
			w.letters = append(w.letters, fmt.Sprint(c.Status.Domain, " ", c.Notice))
		}
		return err
	})
	if err == nil && len(body) > 0 && w.loses.Add(-1) >= 0 {
		err = mail.Fail(mail.Unavailable, "the leader was lost")
	}
	return spool.EnqueueResult{ID: 1}, err
}

// ProposeCommand implements command.Proposer.
func (w *world) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case findings.AdvanceScan:
		return nil, w.AdvanceDNS(ctx, cmd)
	}
	return nil, req.Unsupported()
}

func (w *world) AdvanceDNS(_ context.Context, c findings.AdvanceScan) error {
	w.commands.Add(1)
	w.logBytes.Add(int64(len(kv.Encode(c))))
	return w.apply(c.Apply)
}

// customers adds accounts with the domain LOGIN.example, and a server at 192.0.2.10.
func (w *world) customers(logins ...string) {
	for some := range slices.Chunk(logins, directory.MaxBatch) {
		accounts, domains := directory.PutAccounts{By: "op"}, directory.PutDomains{By: "op"}
		for _, login := range some {
			accounts.Items = append(accounts.Items, directory.PutAccount{Account: directory.Account{Login: mail.Login(login), Route: directory.Route{Host: "192.0.2.10"}}})
			domains.Items = append(domains.Items, directory.PutDomain{Domain: directory.Domain{Name: mail.Domain(login + ".example"), Login: mail.Login(login)}})
		}
		w.must(func(tx kv.Tx) error {
			_, err := accounts.Apply(tx, now())
			_, derr := domains.Apply(tx, now())
			return errors.Join(err, derr)
		})
	}
}

// crowd adds so many.
func (w *world) crowd(n int) (logins []string) {
	for i := range n {
		logins = append(logins, fmt.Sprintf("c%06d", i))
	}
	w.customers(logins...)
	return logins
}

// sends lets mail leave in the name of a customer's domain.
func (w *world) sends(login string) {
	w.must(func(tx kv.Tx) error {
		_, err := (&relay.Submission{Client: relay.Client{Login: mail.Login(login)}, AccountDomain: mail.Domain(login + ".example"), Recipients: 1}).Charge(tx, now(), 100)
		return err
	})
}

// remove takes LOGIN.example from its account.
func (w *world) remove(login string) {
	w.must(func(tx kv.Tx) error {
		d, err := directory.Reader{R: tx}.Domain(mail.Domain(login + ".example"))
		if err != nil {
			return err
		}
		return errors.Join(directory.RemoveDomain{Name: d.Name, By: "op"}.Apply(tx, now()), findings.MarkRemoved(tx, now(), findings.Key{Login: d.Login, Domain: d.Name}, d.Created, true))
	})
}

func (w *world) decide(d findings.Action) {
	w.must(func(tx kv.Tx) error { return findings.Decide{Action: d}.Apply(tx, now()) })
}

// after lets time pass, and gives the letters that have left in it.
func (w *world) after(d time.Duration) (letters []string) {
	time.Sleep(d)
	w.must(func(kv.Tx) error { letters, w.letters = w.letters, nil; return nil })
	slices.Sort(letters)
	return letters
}

// hears wants exactly these letters within a time.
func (w *world) hears(d time.Duration, letters ...string) {
	w.t.Helper()
	if got := w.after(d); !slices.Equal(got, letters) {
		w.t.Fatalf("within %v came %q, not %q", d, got, letters)
	}
}

func (w *world) is(login string, state findings.State) {
	w.t.Helper()
	row, err := w.rows().Status(findings.Key{Login: mail.Login(login), Domain: mail.Domain(login + ".example")})
	if got, _ := row.State(); err != nil || got != state {
		w.t.Fatalf("%s.example is %s, not %s: %+v, %v", login, got, state, row, err)
	}
}

func (w *world) warns(words string) {
	w.t.Helper()
	if got := strings.Join(w.w.Warnings(), "\n"); !strings.Contains(got, words) || words == "" && got != "" {
		w.t.Fatalf("the warnings are %q, not %q", got, words)
	}
}

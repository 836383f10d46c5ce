package etrn_test

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/server/etrn"
	"bsmtpd/spool"
)

// fixture is the ETRN service on a real directory and spool, with a manual clock. The accounts
// are alice and bob. Bob's domain bob.example.org is a subdomain of Alice's example.org.
type fixture struct {
	t       *testing.T
	service *etrn.Service
	store   *kv.Store
	metrics *metric.Registry
	log     strings.Builder
	now     mail.Time
	lastID  mail.ID

	requestErr error         // returned by RequestDelivery instead of applying the command
	pushErr    error         // returned by push
	pushes     []pushRequest // calls of push
	pushed     bool          // the function that push returned was called
}

type pushRequest struct {
	login   mail.Login
	domains []mail.Domain
}

var aliceQueue = spool.AccountQueue("alice")

func newFixture(t *testing.T) *fixture {
	t.Helper()
	store, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	f := &fixture{t: t, store: store, metrics: metric.New(), now: mail.At(time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC))}
	f.service = etrn.New(etrn.Deps{
		Directory: directory.Reader{R: store}, Relay: relay.Reader{R: store}, Spool: spool.Reader{R: store},
		Queue: f, Push: f.push, Now: func() time.Time { return f.now.Std() }, Log: slog.New(slog.NewTextHandler(&f.log, nil)), Metrics: f.metrics,
	})
	f.addAccount("alice", []string{"192.0.2.1", "fe80::1"}, "example.org", "shop.example.org", "myexample.org")
	f.addAccount("bob", []string{"192.0.2.2"}, "example.net", "bob.example.org")
	return f
}

func (f *fixture) check(err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// apply commits one command, which must succeed.
func apply[T any](f *fixture, command func(*spool.Txn) (T, error)) T {
	f.t.Helper()
	tx := f.store.Begin()
	result, err := command(&spool.Txn{
		Tx: tx, Now: f.now, Settings: spool.DefaultSettings(),
		NewID:  func() mail.ID { f.lastID++; return f.lastID },
		Charge: func(spool.QueueName, int64) (spool.TargetResult, error) { return spool.TargetResult{}, nil },
	})
	f.check(tx.Commit())
	f.check(err)
	return result
}

// RequestDelivery implements etrn.Queue.
func (f *fixture) RequestDelivery(_ context.Context, c spool.RequestDelivery) (spool.RequestResult, error) {
	if f.requestErr != nil {
		return spool.RequestResult{}, f.requestErr
	}
	return apply(f, func(txn *spool.Txn) (spool.RequestResult, error) { return c.Apply(txn) }), nil
}

// push is an etrn.PushFunc that records its arguments.
func (f *fixture) push(_ context.Context, login mail.Login, domains []mail.Domain) (func(net.Conn, <-chan struct{}), error) {
	f.pushes = append(f.pushes, pushRequest{login, domains})
	if f.pushErr != nil {
		return nil, f.pushErr
	}
	return func(net.Conn, <-chan struct{}) { f.pushed = true }, nil
}

func (f *fixture) addAccount(login mail.Login, addresses []string, domains ...mail.Domain) {
	f.t.Helper()
	account := directory.Account{Login: login}
	for _, address := range addresses {
		account.Addresses = append(account.Addresses, netip.MustParseAddr(address))
	}
	f.check(apply(f, func(txn *spool.Txn) ([]directory.PutResult, error) {
		return directory.PutAccounts{Items: []directory.PutAccount{{Account: account}}, By: "test"}.Apply(txn.Tx, txn.Now)
	})[0].Err())
	for _, name := range domains {
		f.check(apply(f, func(txn *spool.Txn) ([]directory.PutResult, error) {
			return directory.PutDomains{Items: []directory.PutDomain{{Domain: directory.Domain{Name: name, Login: login}}}, By: "test"}.Apply(txn.Tx, txn.Now)
		})[0].Err())
	}
}

func (f *fixture) advance(d time.Duration) { f.now = f.now.Add(d) }

func (f *fixture) enqueue(q spool.QueueName, to mail.Address) {
	f.t.Helper()
	data := []byte("Subject: test\r\n\r\nbody\r\n")
	c := spool.Enqueue{Envelope: mail.Envelope{From: "sender@example.com"}, Size: int64(len(data)),
		Targets: []spool.Target{{Queue: q, To: []mail.Recipient{{Address: to}}}}}
	apply(f, func(txn *spool.Txn) (spool.EnqueueResult, error) { return txn.Enqueue(c, data) })
}

func (f *fixture) startDelivery(q spool.QueueName) spool.ClaimResult {
	f.t.Helper()
	return apply(f, func(txn *spool.Txn) (spool.ClaimResult, error) {
		return spool.Claim{Queue: q, Node: "node1", TTL: 5 * time.Minute, Cause: spool.CauseTimer}.Apply(txn)
	})
}

// failDelivery makes one failed delivery attempt, which schedules a retry.
func (f *fixture) failDelivery(q spool.QueueName) {
	f.t.Helper()
	claim := f.startDelivery(q)
	apply(f, func(txn *spool.Txn) (spool.FinishResult, error) {
		return spool.Finish{Queue: q, Session: claim.Session, Outcome: spool.OutcomeFailed, Began: f.now, Cause: claim.Cause}.Apply(txn)
	})
}

func (f *fixture) wantNextAttempt(name spool.QueueName, in time.Duration, cause spool.Cause) {
	f.t.Helper()
	q, _, err := spool.Reader{R: f.store}.Queue(name)
	f.check(err)
	if q.Next != f.now.Add(in) || q.Cause != cause {
		f.t.Errorf("next attempt of %s in %v for %q, want in %v for %q", name, q.Next.Sub(f.now), q.Cause, in, cause)
	}
}

// wantRequests checks all request counters. The keys have the form "cause result".
func (f *fixture) wantRequests(want map[string]int) {
	f.t.Helper()
	families, err := f.metrics.Gatherer().Gather()
	f.check(err)
	got := map[string]int{}
	for _, family := range families {
		if !strings.HasSuffix(family.GetName(), "etrn_requests_total") {
			continue
		}
		for _, sample := range family.GetMetric() {
			got[fmt.Sprint(sample.GetLabel()[0].GetValue(), " ", sample.GetLabel()[1].GetValue())] = int(sample.GetCounter().GetValue())
		}
	}
	if !maps.Equal(got, want) {
		f.t.Errorf("request counters = %v, want %v", got, want)
	}
}

func (f *fixture) wantErrorLogged(want bool) {
	f.t.Helper()
	if got := strings.Contains(f.log.String(), "level=ERROR"); got != want {
		f.t.Errorf("error logged = %v, want %v; log:\n%s", got, want, &f.log)
	}
}

func wantKind(t *testing.T, desc string, err error, want mail.Kind) {
	t.Helper()
	if err == nil || mail.KindOf(err) != want {
		t.Errorf("%s: error = %v (%s), want kind %s", desc, err, mail.KindOf(err), want)
	}
}

package outbound_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnsrecords"
	"bsmtpd/account/relay"
	"bsmtpd/filter/outbound"
	"bsmtpd/filter/policy"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
)

// signNames is a DNS that a test writes. A name that is nowhere does not exist.
type signNames struct {
	mu     sync.Mutex
	mx     map[string][]string
	a      map[string][]string
	txt    map[string][]string
	down   bool
	silent bool // it gives no answer at all
	asked  int
}

func (n *signNames) answer(ctx context.Context, from map[string][]string, name string) ([]string, error) {
	n.mu.Lock()
	n.asked++
	silent, down := n.silent, n.down
	found := from[name]
	exists := n.mx[name] != nil || n.a[name] != nil || n.txt[name] != nil
	n.mu.Unlock()
	switch {
	case silent:
		<-ctx.Done()
		return nil, ctx.Err()
	case down:
		return nil, errors.New("server failure")
	case found != nil:
		return found, nil
	case exists:
		return nil, host.NotFoundError(name, host.ErrNoRecord)
	}
	return nil, host.NotFoundError(name, host.ErrNoName)
}

func (n *signNames) MX(ctx context.Context, name string) (out []*net.MX, _ bool, err error) {
	hosts, err := n.answer(ctx, n.mx, name)
	for i, h := range hosts {
		out = append(out, &net.MX{Host: h, Pref: uint16(10 * i)})
	}
	return out, false, err
}

func (n *signNames) Addrs(ctx context.Context, name string) (out []netip.Addr, _ bool, err error) {
	all, err := n.answer(ctx, n.a, name)
	for _, a := range all {
		out = append(out, netip.MustParseAddr(a))
	}
	return out, false, err
}

func (n *signNames) TXT(ctx context.Context, name string) ([]string, error) {
	return n.answer(ctx, n.txt, name)
}

func (n *signNames) PTR(context.Context, netip.Addr) ([]string, error) {
	return nil, host.NotFoundError("", host.ErrNoName)
}

func (n *signNames) set(do func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	do()
}

// signWorld is a desk with rows of its own, and the names that it sees.
type signWorld struct {
	t    testing.TB
	dns  *signNames
	db   *kv.Store
	cfg  outbound.Config
	desk *outbound.Desk
	deps outbound.Deps
	saw  []relay.Evidence
	log  bytes.Buffer
}

func newSignWorld(t testing.TB) *signWorld {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	w := &signWorld{t: t, db: db, cfg: outbound.Config{MaxServers: 10, SPF: outbound.SPFConfig{Policy: "warn"}}, dns: &signNames{mx: map[string][]string{}, a: map[string][]string{}, txt: map[string][]string{}}}
	w.deps = outbound.Deps{
		Host: host.Host{DNS: w.dns, Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(1, 2)) }}, Hostname: "relay.provider.example",
		Relay: relay.Reader{R: db}, Directory: directory.Reader{R: db}, Now: w.now, Log: slog.New(slog.NewTextHandler(&w.log, nil)), Metrics: metric.New(),
		Saw: func(e relay.Evidence) { w.saw = append(w.saw, e) },
		Live: func(_ context.Context, c relay.ChangeDKIM) error {
			w.apply(func(tx kv.Tx) error { _, err := c.Apply(tx, w.now(), 5*24*time.Hour); return err })
			return nil
		},
	}
	w.open()
	return w
}

func (w *signWorld) open() {
	desk := outbound.New(w.cfg, w.deps)
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { desk.Run(ctx); close(done) }()
	w.t.Cleanup(func() { stop(); <-done })
	w.desk = desk
}

func (w *signWorld) now() mail.Time { return mail.At(time.Now()) }

func (w *signWorld) apply(do func(kv.Tx) error) {
	w.t.Helper()
	tx := w.db.Begin()
	if err := do(tx); err != nil {
		tx.Discard()
		w.t.Fatal(err)
	}
	if err := tx.Commit(); err != nil {
		w.t.Fatal(err)
	}
}

// key gives a domain a new key, and gives its records.
func (w *signWorld) key(login mail.Login, domain mail.Domain, ed25519 bool) []dnsrecords.Record {
	w.t.Helper()
	chance := host.RandReader(rand.New(rand.NewPCG(uint64(len(domain)), uint64(w.now()))))
	if login != "" {
		w.register(login, domain)
	}
	c := relay.PutDKIM{Login: login, Domain: domain, By: "op"}
	c.RSA, _ = dnsrecords.NewRSA()
	if ed25519 {
		c.Ed25519, _ = dnsrecords.NewEd25519(chance)
	}
	w.apply(func(tx kv.Tx) error { _, err := c.Apply(tx, w.now()); return err })
	d, err := relay.Reader{R: w.db}.DKIM(login, domain)
	if err != nil {
		w.t.Fatal(err)
	}
	all, err := dnsrecords.DKIMRecords(domain, &d.Keys[0])
	if err != nil {
		w.t.Fatal(err)
	}
	return all
}

// register creates an account, if necessary, and gives it a domain.
func (w *signWorld) register(login mail.Login, domain mail.Domain) {
	w.t.Helper()
	w.apply(func(tx kv.Tx) error {
		_, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: login}, IfVersion: directory.AnyVersion}}}.Apply(tx, w.now())
		if err == nil {
			_, err = directory.PutDomains{Items: []directory.PutDomain{{Domain: directory.Domain{Name: domain, Login: login}, IfVersion: directory.AnyVersion}}}.Apply(tx, w.now())
		}
		return err
	})
}

// publish puts records into DNS.
func (w *signWorld) publish(all []dnsrecords.Record) {
	w.dns.set(func() {
		for _, r := range all {
			w.dns.txt[r.Name] = []string{r.Text}
		}
	})
}

const signReceived = "Received: from pc ([192.0.2.10])\r\n\tby relay.provider.example with ESMTP;\r\n\tMon, 21 Dec 2026 11:00:00 +0000\r\n"

// send brings a message of jansen's to the desk, and gives it as it leaves.
func (w *signWorld) send(text string) (string, error) {
	whole := signReceived + text
	l := relay.Envelope{Client: relay.Client{Login: "jansen"}, From: "info@jansen.example", To: []mail.Address{"anna@else.example"}, Addr: netip.MustParseAddr("192.0.2.10"), Helo: "pc"}
	out, err := w.desk.Message(w.t.Context(), l, policy.Text{Open: func() io.Reader { return strings.NewReader(whole) }, Size: int64(len(whole)), Ours: 1})
	return out.PrependHeaders + whole, err
}

func (w *signWorld) sent(text string) string {
	w.t.Helper()
	out, err := w.send(text)
	if err != nil {
		w.t.Fatal(err)
	}
	return out
}

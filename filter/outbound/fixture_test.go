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
	"bsmtpd/spool"
)

// fakeDNS is an in-memory host.DNS. A name without any records does not exist.
type fakeDNS struct {
	mu      sync.Mutex
	mx      map[string][]string
	a       map[string][]string
	txt     map[string][]string
	down    bool
	hangs   bool // queries never return an answer
	queries int
}

func (d *fakeDNS) lookup(ctx context.Context, records map[string][]string, name string) ([]string, error) {
	d.mu.Lock()
	d.queries++
	hangs, down := d.hangs, d.down
	found := records[name]
	exists := d.mx[name] != nil || d.a[name] != nil || d.txt[name] != nil
	d.mu.Unlock()
	switch {
	case hangs:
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

func (d *fakeDNS) MX(ctx context.Context, name string) (out []*net.MX, _ bool, err error) {
	hosts, err := d.lookup(ctx, d.mx, name)
	for i, h := range hosts {
		out = append(out, &net.MX{Host: h, Pref: uint16(10 * i)})
	}
	return out, false, err
}

func (d *fakeDNS) Addrs(ctx context.Context, name string) (out []netip.Addr, _ bool, err error) {
	records, err := d.lookup(ctx, d.a, name)
	for _, a := range records {
		out = append(out, netip.MustParseAddr(a))
	}
	return out, false, err
}

func (d *fakeDNS) TXT(ctx context.Context, name string) ([]string, error) {
	return d.lookup(ctx, d.txt, name)
}

func (d *fakeDNS) PTR(context.Context, netip.Addr) ([]string, error) {
	return nil, host.NotFoundError("", host.ErrNoName)
}

func (d *fakeDNS) update(do func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	do()
}

// fixture is a Checker with its own state store and fake DNS.
type fixture struct {
	t        testing.TB
	dns      *fakeDNS
	db       *kv.Store
	cfg      outbound.Config
	checker  *outbound.Checker
	deps     outbound.Deps
	evidence []relay.Evidence
	log      bytes.Buffer
	usedKeys int // see nextRSAKey
}

func newFixture(t testing.TB) *fixture {
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	fx := &fixture{t: t, db: db, cfg: outbound.Config{MaxServers: 10, SPF: outbound.SPFConfig{Policy: "warn"}}, dns: &fakeDNS{mx: map[string][]string{}, a: map[string][]string{}, txt: map[string][]string{}}}
	fx.deps = outbound.Deps{
		Host: host.Host{DNS: fx.dns, Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(1, 2)) }}, Hostname: "relay.provider.example",
		Relay: relay.Reader{R: db}, Directory: directory.Reader{R: db}, Now: fx.now, Log: slog.New(slog.NewTextHandler(&fx.log, nil)), Metrics: metric.New(),
		Spool:       spool.Reader{R: db},
		Protocol:    func() (int, error) { return relay.SpamRunVersion, nil },
		ReportAbuse: func(e relay.Evidence) { fx.evidence = append(fx.evidence, e) },
		ActivateDKIM: func(_ context.Context, c relay.ChangeDKIM) error {
			fx.apply(func(tx kv.Tx) error { _, err := c.Apply(tx, fx.now(), 5*24*time.Hour); return err })
			return nil
		},
	}
	fx.start()
	return fx
}

func (fx *fixture) start() {
	checker := outbound.New(fx.cfg, fx.deps)
	ctx, stop := context.WithCancel(context.Background())
	done := make(chan struct{})
	go func() { checker.Run(ctx); close(done) }()
	fx.t.Cleanup(func() { stop(); <-done })
	fx.checker = checker
}

func (fx *fixture) now() mail.Time { return mail.At(time.Now()) }

func (fx *fixture) apply(do func(kv.Tx) error) {
	fx.t.Helper()
	tx := fx.db.Begin()
	if err := do(tx); err != nil {
		tx.Discard()
		fx.t.Fatal(err)
	}
	if err := tx.Commit(); err != nil {
		fx.t.Fatal(err)
	}
}

// addKey adds a DKIM key to a domain and returns its DNS records.
func (fx *fixture) addKey(login mail.Login, domain mail.Domain, ed25519 bool) []dnsrecords.Record {
	fx.t.Helper()
	rng := host.RandReader(rand.New(rand.NewPCG(uint64(len(domain)), uint64(fx.now()))))
	if login != "" {
		fx.register(login, domain)
	}
	c := relay.PutDKIM{Login: login, Domain: domain, By: "op"}
	c.RSA = fx.nextRSAKey()
	if ed25519 {
		c.Ed25519, _ = dnsrecords.NewEd25519(rng)
	}
	fx.apply(func(tx kv.Tx) error { _, err := c.Apply(tx, fx.now()); return err })
	d, err := relay.Reader{R: fx.db}.DKIM(login, domain)
	if err != nil {
		fx.t.Fatal(err)
	}
	records, err := dnsrecords.DKIMRecords(domain, &d.Keys[0])
	if err != nil {
		fx.t.Fatal(err)
	}
	return records
}

// rsaKeys holds the RSA keys that all fixtures share, because they are slow to generate.
var rsaKeys struct {
	mu   sync.Mutex
	list [][]byte
}

// nextRSAKey returns a private key that this fixture has not used yet.
func (fx *fixture) nextRSAKey() []byte {
	rsaKeys.mu.Lock()
	defer rsaKeys.mu.Unlock()
	if fx.usedKeys == len(rsaKeys.list) {
		key, err := dnsrecords.NewRSA()
		if err != nil {
			fx.t.Fatal(err)
		}
		rsaKeys.list = append(rsaKeys.list, key)
	}
	fx.usedKeys++
	return rsaKeys.list[fx.usedKeys-1]
}

// register creates an account, if necessary, and gives it a domain.
func (fx *fixture) register(login mail.Login, domain mail.Domain) {
	fx.t.Helper()
	fx.apply(func(tx kv.Tx) error {
		_, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: login}, IfVersion: directory.AnyVersion}}}.Apply(tx, fx.now())
		if err == nil {
			_, err = directory.PutDomains{Items: []directory.PutDomain{{Domain: directory.Domain{Name: domain, Login: login}, IfVersion: directory.AnyVersion}}}.Apply(tx, fx.now())
		}
		return err
	})
}

// publish puts records into DNS.
func (fx *fixture) publish(records []dnsrecords.Record) {
	fx.dns.update(func() {
		for _, r := range records {
			fx.dns.txt[r.Name] = []string{r.Text}
		}
	})
}

const receivedHeader = "Received: from pc ([192.0.2.10])\r\n\tby relay.provider.example with ESMTP;\r\n\tMon, 21 Dec 2026 11:00:00 +0000\r\n"

// send passes a message from jansen through CheckMessage and returns it with the prepended headers.
func (fx *fixture) send(text string) (string, error) {
	data := receivedHeader + text
	env := relay.Envelope{Client: relay.Client{Login: "jansen"}, From: "info@jansen.example", To: []mail.Address{"anna@else.example"}, Addr: netip.MustParseAddr("192.0.2.10"), Helo: "pc"}
	out, err := fx.checker.CheckMessage(fx.t.Context(), env, policy.Message{Open: func() io.Reader { return strings.NewReader(data) }, Size: int64(len(data)), OwnHeaders: 1})
	return out.PrependHeaders + data, err
}

func (fx *fixture) mustSend(text string) string {
	fx.t.Helper()
	out, err := fx.send(text)
	if err != nil {
		fx.t.Fatal(err)
	}
	return out
}

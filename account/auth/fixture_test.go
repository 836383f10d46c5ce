package auth

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	dto "github.com/prometheus/client_model/go"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/test/fasthash"
)

type nopLogger struct{}

func (nopLogger) Infof(string, ...any)              {}
func (nopLogger) Errorf(string, ...any)             {}
func (nopLogger) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

// fixture is an Authenticator on a real state store, to which commands are applied synchronously.
type fixture struct {
	t     testing.TB
	auth  *Authenticator
	store *kv.Store
	reg   *metric.Registry
	cfg   Config
	net   *radiusNet
	log   bytes.Buffer

	mu            sync.Mutex // serializes writes to store
	catchUp       func(context.Context) error
	failedClients []string // clients passed to OnWrongPassword
}

var (
	customerAddr = netip.MustParseAddr("192.0.2.10")
	otherAddr    = netip.MustParseAddr("198.51.100.7")
)

func newFixture(t testing.TB) *fixture {
	store, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20, Logger: nopLogger{}})
	if err != nil {
		t.Fatal(err)
	}
	f := &fixture{t: t, store: store, reg: metric.New(), cfg: Config{MaxChecks: 2, CacheTTL: 10 * time.Minute, MaxFailures: 20, Radius: RadiusConfig{Timeout: 30 * time.Second}}}
	t.Cleanup(func() { store.Close() })
	f.net = &radiusNet{t: t, handlers: map[string]radiusHandler{}}
	h := host.System()
	h.Net = f.net
	f.auth = New(f.cfg, Deps{Host: h, Hostname: "mx.example", Secrets: credentials.Reader{R: store},
		Directory: directory.Reader{R: store, ProviderDomains: []mail.Domain{"provider.example"}}, Proposer: f,
		CatchUp: func(ctx context.Context) error {
			if f.catchUp == nil {
				return nil
			}
			return f.catchUp(ctx)
		},
		OnWrongPassword: func(c relay.Client, _ netip.Addr) { f.failedClients = append(f.failedClients, c.String()) },
		Log:             slog.New(slog.NewTextHandler(&f.log, nil)), Metrics: f.reg})
	f.putAccount("jansen")
	return f
}

func (f *fixture) apply(fn func(kv.Tx) error) {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	tx := f.store.Begin()
	if err := fn(tx); err != nil {
		f.t.Fatal(err)
	}
	if err := tx.Commit(); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) putAccount(login mail.Login, change ...func(*directory.Account)) {
	f.t.Helper()
	a := directory.Account{Login: login, Aliases: []string{"info-" + string(login)}}
	for _, c := range change {
		c(&a)
	}
	f.apply(func(tx kv.Tx) error {
		results, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: a, IfVersion: directory.AnyVersion}}}.Apply(tx, mail.At(time.Now()))
		if err == nil && results[0].Reason != "" {
			f.t.Fatal(results[0].Reason)
		}
		if err == nil {
			_, err = directory.PutDomains{Items: []directory.PutDomain{{Domain: directory.Domain{Name: mail.Domain(login) + ".example", Login: login}, IfVersion: directory.AnyVersion}}}.Apply(tx, mail.At(time.Now()))
		}
		return err
	})
}

// setPassword sets a client's password, using a hash that is fast to verify.
func (f *fixture) setPassword(name, password string) {
	f.t.Helper()
	h, err := pwhash.NewScram(password, []byte("salt"), true)
	if err != nil {
		f.t.Fatal(err)
	}
	f.putSecret(name, h, "")
}

// setPasswordForGuessing is setPassword for tests with hundreds of checks. SCRAM clients reject its hash.
func (f *fixture) setPasswordForGuessing(name, password string) {
	f.t.Helper()
	h, err := fasthash.New(password)
	if err != nil {
		f.t.Fatal(err)
	}
	f.putSecret(name, h, "")
}

func (f *fixture) putSecret(name string, h pwhash.Hash, atrn credentials.Cleartext) {
	f.t.Helper()
	c, err := relay.ParseClient(name)
	if err != nil {
		f.t.Fatal(err)
	}
	f.apply(func(tx kv.Tx) error {
		results, err := credentials.Put{Items: []credentials.Item{{Login: c.Login, Server: c.Server, Hash: h, ATRNSecret: atrn}}}.Apply(tx, mail.At(time.Now()), f.accountCreated)
		if err == nil {
			err = results[0].Err()
		}
		return err
	})
}

func (f *fixture) accountCreated(c relay.Client) (mail.Time, error) {
	a, err := directory.Reader{R: f.store}.Account(c.Login)
	if err != nil || a == nil {
		return 0, mail.Fail(mail.NotFound, fmt.Sprint("no account ", err))
	}
	return a.Created, nil
}

// ProposeCommand implements command.Proposer.
func (f *fixture) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case credentials.Renew:
		return nil, f.RenewSecret(ctx, cmd)
	}
	return nil, req.Unsupported()
}

// RenewSecret applies a credentials.Renew command to the store.
func (f *fixture) RenewSecret(_ context.Context, c credentials.Renew) error {
	f.apply(func(tx kv.Tx) error { return c.Apply(tx) })
	return nil
}

// tryLogin logs in and returns the client's name, or the kind and text of the error.
func (f *fixture) tryLogin(name, password string, from netip.Addr) string {
	f.t.Helper()
	client, err := f.auth.Check(f.t.Context(), name, password, from)
	if err != nil {
		return mail.KindOf(err).String() + ": " + err.Error()
	}
	return client.String()
}

func (f *fixture) wantLogin(name, password string, from netip.Addr, want string) {
	f.t.Helper()
	if got := f.tryLogin(name, password, from); !strings.HasPrefix(got, want) {
		f.t.Errorf("%s with %q from %s: %s; want %s", name, password, from, got, want)
	}
}

func (f *fixture) metricValue(name string) (n float64) {
	families, err := f.reg.Gatherer().Gather()
	if err != nil {
		f.t.Fatal(err)
	}
	for _, family := range families {
		if family.GetName() == "bsmtpd_"+name {
			for _, m := range family.GetMetric() {
				n += counterValue(m)
			}
		}
	}
	return n
}

func counterValue(m *dto.Metric) float64 { return m.GetCounter().GetValue() }

// withFixture runs fn with a fake clock, and then checks that no password was logged.
func withFixture(t *testing.T, fn func(f *fixture)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		fn(f)
		if text := f.log.String(); strings.Contains(text, "goed") {
			t.Errorf("a password appears in the log: %s", text)
		}
	})
}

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
)

type silent struct{}

func (silent) Infof(string, ...any)              {}
func (silent) Errorf(string, ...any)             {}
func (silent) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }

// world is a desk with real rows, which change at once.
type world struct {
	t    testing.TB
	desk *Desk
	rows *kv.Store
	reg  *metric.Registry
	cfg  Config
	log  bytes.Buffer

	mu    sync.Mutex // guards rows while they are changed
	fresh func(context.Context) error
	wrong []string // servers that had a wrong password
}

var (
	home1 = netip.MustParseAddr("192.0.2.10")
	away  = netip.MustParseAddr("198.51.100.7")
)

func newWorld(t testing.TB) *world {
	rows, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20, Logger: silent{}})
	if err != nil {
		t.Fatal(err)
	}
	w := &world{t: t, rows: rows, reg: metric.New(), cfg: Config{Checks: 2, Remember: 10 * time.Minute, Guesses: 20, Radius: Radius{Timeout: 100 * time.Millisecond}}}
	t.Cleanup(func() { rows.Close() })
	w.desk = New(w.cfg, Deps{Host: host.System(), Hostname: "mx.example", Secrets: credentials.Reader{R: rows},
		Directory: directory.Reader{R: rows, ProviderDomains: []mail.Domain{"provider.example"}}, Keeper: w,
		Fresh: func(ctx context.Context) error {
			if w.fresh == nil {
				return nil
			}
			return w.fresh(ctx)
		},
		Wrong: func(c relay.Client, _ netip.Addr) { w.wrong = append(w.wrong, c.String()) },
		Log:   slog.New(slog.NewTextHandler(&w.log, nil)), Metrics: w.reg})
	w.account("jansen")
	return w
}

func (w *world) apply(f func(kv.Tx) error) {
	w.t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	tx := w.rows.Begin()
	if err := f(tx); err != nil {
		w.t.Fatal(err)
	}
	if err := tx.Commit(); err != nil {
		w.t.Fatal(err)
	}
}

func (w *world) account(login mail.Login, change ...func(*directory.Account)) {
	w.t.Helper()
	a := directory.Account{Login: login, Aliases: []string{"info-" + string(login)}}
	for _, c := range change {
		c(&a)
	}
	w.apply(func(tx kv.Tx) error {
		puts, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: a, IfVersion: directory.AnyVersion}}}.Apply(tx, mail.At(time.Now()))
		if err == nil && puts[0].Reason != "" {
			w.t.Fatal(puts[0].Reason)
		}
		if err == nil {
			_, err = directory.PutDomains{Items: []directory.PutDomain{{Domain: directory.Domain{Name: mail.Domain(login) + ".example", Login: login}, IfVersion: directory.AnyVersion}}}.Apply(tx, mail.At(time.Now()))
		}
		return err
	})
}

// password sets one, in a form that is quickly checked.
func (w *world) password(who, password string) {
	w.t.Helper()
	h, err := pwhash.NewScram(password, []byte("salt"), true)
	if err != nil {
		w.t.Fatal(err)
	}
	w.keep(who, h, "")
}

func (w *world) keep(who string, h pwhash.Hash, turn credentials.Clear) {
	w.t.Helper()
	c, err := relay.ParseClient(who)
	if err != nil {
		w.t.Fatal(err)
	}
	w.apply(func(tx kv.Tx) error {
		done, err := credentials.Put{Items: []credentials.Item{{Login: c.Login, Server: c.Server, Hash: h, Turn: turn}}}.Apply(tx, mail.At(time.Now()), w.made)
		if err == nil {
			err = done[0].Err()
		}
		return err
	})
}

func (w *world) made(c relay.Client) (mail.Time, error) {
	a, err := directory.Reader{R: w.rows}.Account(c.Login)
	if err != nil || a == nil {
		return 0, mail.Fail(mail.NotFound, fmt.Sprint("no account ", err))
	}
	return a.Created, nil
}

// ProposeCommand implements command.Proposer.
func (w *world) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case credentials.Renew:
		return nil, w.RenewSecret(ctx, cmd)
	}
	return nil, req.Unsupported()
}

// RenewSecret implements Keeper.
func (w *world) RenewSecret(_ context.Context, c credentials.Renew) error {
	w.apply(func(tx kv.Tx) error { return c.Apply(tx) })
	return nil
}

// asks signs in; the answer is who it is, or the kind of the error with its first words.
func (w *world) asks(name, password string, from netip.Addr) string {
	w.t.Helper()
	who, err := w.desk.Check(w.t.Context(), name, password, from)
	if err != nil {
		return mail.KindOf(err).String() + ": " + err.Error()
	}
	return who.String()
}

func (w *world) want(name, password string, from netip.Addr, want string) {
	w.t.Helper()
	if got := w.asks(name, password, from); !strings.HasPrefix(got, want) {
		w.t.Errorf("%s with %q from %s: %s; want %s", name, password, from, got, want)
	}
}

func (w *world) count(name string) (n float64) {
	all, err := w.reg.Gatherer().Gather()
	if err != nil {
		w.t.Fatal(err)
	}
	for _, f := range all {
		if f.GetName() == "bsmtpd_"+name {
			for _, m := range f.GetMetric() {
				n += valueOf(m)
			}
		}
	}
	return n
}

func valueOf(m *dto.Metric) float64 { return m.GetCounter().GetValue() }

// in runs a test in time that takes none.
func in(t *testing.T, f func(w *world)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t)
		f(w)
		if text := w.log.String(); strings.Contains(text, "goed") {
			t.Errorf("a password stands in the log: %s", text)
		}
	})
}

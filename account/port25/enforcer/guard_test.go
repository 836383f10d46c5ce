package enforcer

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"layeh.com/radius"
	"layeh.com/radius/rfc3576"

	"bsmtpd/account/directory"
	"bsmtpd/account/port25"
	"bsmtpd/account/relay"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

const day = 24 * time.Hour

// world is a guard on real rows, in a network in which nobody answers.
type world struct {
	host.Net
	t     *testing.T
	guard *Guard
	store *kv.Store

	mu      sync.Mutex // guards what follows, and the writing of rows
	dialled []string
	older   bool // a member knows no such commands
	denies  bool // an access server answers, and knows no session
}

func (w *world) Dial(_ context.Context, network string, _ netip.Addr, address string) (net.Conn, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.dialled = append(w.dialled, network+" "+address)
	if !w.denies {
		return nil, errors.New("nobody is there")
	}
	ours, its := net.Pipe()
	go func() {
		defer its.Close()
		b := make([]byte, radius.MaxPacketLength)
		n, _ := its.Read(b)
		if p, err := radius.Parse(b[:n], []byte("s")); err == nil {
			nak := p.Response(p.Code + 2)
			rfc3576.ErrorCause_Set(nak, rfc3576.ErrorCause_Value_SessionContextNotFound)
			b, _ = nak.Encode()
			its.Write(b)
		}
	}()
	return ours, nil
}

func (w *world) write(do func(kv.Tx, mail.Time) error) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	tx := w.store.Begin()
	if err := do(tx, mail.At(time.Now())); err != nil {
		return errors.Join(err, tx.Discard())
	}
	return tx.Commit()
}

func (w *world) do(_ context.Context, c port25.Command) (done port25.Done, err error) {
	defer w.guard.Wake()
	err = w.write(func(tx kv.Tx, now mail.Time) (err error) {
		done, err = c.Apply(tx, now)
		return err
	})
	return done, err
}

func (w *world) must(_ any, err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// after lets time pass, in which just these must be dialled.
func (w *world) after(d time.Duration, want ...string) {
	w.t.Helper()
	time.Sleep(d)
	synctest.Wait()
	w.mu.Lock()
	defer w.mu.Unlock()
	if !slices.Equal(w.dialled, want) {
		w.t.Errorf("dialled %q, want %q", w.dialled, want)
	}
	w.dialled = nil
}

// live has jansen, who dials in at nas1 and at one that is not configured, and has a server of ours and one elsewhere.
func live(t *testing.T, c Config, story func(*world)) {
	synctest.Test(t, func(t *testing.T) {
		store, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		defer store.Close()
		w := &world{t: t, store: store}
		w.must(nil, w.write(func(tx kv.Tx, now mail.Time) error {
			_, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: "jansen", Access: directory.AccessDialup}}}}.Apply(tx, now)
			for _, name := range []string{"192.0.2.10", "198.51.100.10", "exchange"} {
				_, _, perr := relay.PutServer{Login: "jansen", Name: name, MaxServers: 9}.Apply(tx, now)
				err = errors.Join(err, perr)
			}
			return err
		}))
		w.guard = New(c, Deps{Host: host.Host{Net: w, Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(1, 2)) }}, Self: &smtpclient.Self{},
			Rows: port25.Reader{R: store}, Directory: directory.Reader{R: store}, Relay: relay.Reader{R: store}, Do: w.do,
			Ready: func() bool { w.mu.Lock(); defer w.mu.Unlock(); return !w.older },
			Tell: func(ctx context.Context, d *port25.Dossier, l port25.Letter) error {
				_, err := w.do(ctx, port25.Told{Login: d.Login, Number: l.Number})
				return err
			},
			Sessions: func(mail.Login) ([]directory.Session, error) {
				return []directory.Session{{NAS: "nas1", ID: "1"}, {NAS: "203.0.113.9", ID: "2"}}, nil
			},
			Login: func(_ context.Context, e directory.Event) (directory.Seen, error) {
				t.Errorf("session %s is taken for ended", e.Session)
				return directory.Seen{}, nil
			},
			Lists: func(context.Context, netip.Addr) ([]string, bool) { return nil, true },
			Now:   func() mail.Time { return mail.At(time.Now()) }, Log: slog.New(slog.DiscardHandler), Metrics: metric.New()})
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { w.guard.Run(ctx) })
		defer running.Wait()
		defer stop()
		story(w)
	})
}

func TestOnlyRegisteredServersInOurNetworksAreTestedAndThenRest(t *testing.T) {
	c := Config{Test: TestConfig{Networks: []string{"192.0.2.0/24"}, Port: 25, Every: 2 * day}}
	live(t, c, func(w *world) {
		w.must(w.do(t.Context(), port25.Ask{Login: "jansen", Address: netip.MustParseAddr("198.51.100.10")}))
		w.after(time.Hour) // there is no domain
		c.Test.Domain = "test.example"
		w.mu.Lock()
		w.older = true
		w.mu.Unlock()
		w.guard.SetConfig(c)
		w.after(time.Hour)
		w.mu.Lock()
		w.older = false
		w.mu.Unlock()
		w.after(2*day-time.Hour, "tcp 192.0.2.10:25")
		w.after(2*time.Hour, "tcp 192.0.2.10:25")
		w.guard.Lead(false)
		w.after(3 * day)
	})
}

func TestAnAccessServerThatFailsIsAskedAgainAndNoOtherAtAll(t *testing.T) {
	live(t, Config{Radius: RadiusConfig{Filter: "closed", Servers: []AccessServer{{Name: "nas1", Address: "192.0.2.1:3799", Secret: "s"}}}}, func(w *world) {
		w.after(time.Hour)
		w.must(w.do(t.Context(), port25.Complain{Login: "jansen", Text: "spam"}))
		w.after(time.Second, "udp 192.0.2.1:3799")
		w.after(6*time.Minute, "udp 192.0.2.1:3799")
		if got := w.guard.Warnings(); len(got) != 1 || !strings.Contains(got[0], "filter") {
			t.Errorf("the operator is told %q", got)
		}
	})
}

func TestNoSuchSessionIsNotBelieved(t *testing.T) {
	live(t, Config{Radius: RadiusConfig{Filter: "closed", Servers: []AccessServer{{Name: "nas1", Address: "192.0.2.1:3799", Secret: "s"}}}}, func(w *world) {
		w.mu.Lock()
		w.denies = true
		w.mu.Unlock()
		w.must(w.do(t.Context(), port25.Complain{Login: "jansen", Text: "spam"}))
		w.after(time.Second, "udp 192.0.2.1:3799")
		w.must(w.do(t.Context(), port25.Conclude{Login: "jansen", Case: 1, Reason: "mended"}))
		w.after(time.Second, "udp 192.0.2.1:3799")
		s := &directory.Session{NAS: "nas1", ID: "1"}
		if d, err := w.guard.Rows().Dossier("jansen"); err != nil || d.Filter.Of(s).Failed == "" {
			t.Errorf("the filter counts as lifted: %v", err)
		}
		w.must(w.guard.Disconnect(context.Background(), "jansen", s, "stuck", "op"))
	})
}

func TestAFamilyWithoutASourceIsNotTested(t *testing.T) {
	c := Config{Test: TestConfig{Domain: "test.example", Networks: []string{"2001:db8::/32"}, Port: 25, Source: []string{"198.51.100.26"}}}
	live(t, c, func(w *world) {
		a := netip.MustParseAddr("2001:db8::10")
		if err := w.guard.Testable(a); err == nil || !strings.Contains(err.Error(), "access.test.source") {
			t.Error(err)
		}
		c.Test.Source = []string{"198.51.100.26", "2001:db8::26"}
		w.guard.SetConfig(c)
		w.must(nil, w.guard.Testable(a))
	})
}

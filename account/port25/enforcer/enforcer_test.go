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

// fixture is an Enforcer with a real state store and a fake network in which dials fail by default.
type fixture struct {
	host.Net
	t        *testing.T
	enforcer *Enforcer
	store    *kv.Store

	mu             sync.Mutex // guards the fields below and writes to store
	dialed         []string
	replyNoSession bool // the access server replies that the session does not exist
	isListed       bool // the open relay list has 192.0.2.10
}

func (f *fixture) HasOpenRelayList() bool { f.mu.Lock(); defer f.mu.Unlock(); return f.isListed }

func (f *fixture) LookupOpenRelay(_ context.Context, a netip.Addr) (listed, unlisted []string) {
	if a.String() == "192.0.2.10" {
		return []string{"relays.example"}, nil
	}
	return nil, []string{"relays.example"}
}

func (f *fixture) record() *port25.Record {
	f.t.Helper()
	rec, err := f.enforcer.Reader().Record("jansen")
	f.must(nil, err)
	return rec
}

func (f *fixture) Dial(_ context.Context, network string, _ netip.Addr, address string) (net.Conn, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.dialed = append(f.dialed, network+" "+address)
	if !f.replyNoSession {
		return nil, errors.New("nobody is there")
	}
	client, server := net.Pipe()
	go func() {
		defer server.Close()
		b := make([]byte, radius.MaxPacketLength)
		n, _ := server.Read(b)
		if p, err := radius.Parse(b[:n], []byte("s")); err == nil {
			nak := p.Response(p.Code + 2)
			rfc3576.ErrorCause_Set(nak, rfc3576.ErrorCause_Value_SessionContextNotFound)
			b, _ = nak.Encode()
			server.Write(b)
		}
	}()
	return client, nil
}

func (f *fixture) update(fn func(kv.Tx, mail.Time) error) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	tx := f.store.Begin()
	if err := fn(tx, mail.At(time.Now())); err != nil {
		return errors.Join(err, tx.Discard())
	}
	return tx.Commit()
}

func (f *fixture) propose(_ context.Context, c port25.Command) (result port25.Result, err error) {
	defer f.enforcer.Wake()
	err = f.update(func(tx kv.Tx, now mail.Time) (err error) {
		result, err = c.Apply(tx, now)
		return err
	})
	return result, err
}

func (f *fixture) must(_ any, err error) {
	f.t.Helper()
	if err != nil {
		f.t.Fatal(err)
	}
}

// wantDialsAfter sleeps for elapsed and checks that exactly the given addresses were dialed.
func (f *fixture) wantDialsAfter(elapsed time.Duration, want ...string) {
	f.t.Helper()
	time.Sleep(elapsed)
	synctest.Wait()
	f.mu.Lock()
	defer f.mu.Unlock()
	if !slices.Equal(f.dialed, want) {
		f.t.Errorf("dialled %q, want %q", f.dialed, want)
	}
	f.dialed = nil
}

// withFixture runs test with the dial-up account jansen. The account has sessions at nas1 and at an unconfigured
// NAS, and servers inside and outside the provider's network.
func withFixture(t *testing.T, c Config, test func(*fixture)) {
	synctest.Test(t, func(t *testing.T) {
		store, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		defer store.Close()
		f := &fixture{t: t, store: store}
		f.must(nil, f.update(func(tx kv.Tx, now mail.Time) error {
			_, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: "jansen", Access: directory.AccessDialup}}}}.Apply(tx, now)
			for _, name := range []string{"192.0.2.10", "198.51.100.10", "exchange"} {
				_, _, perr := relay.PutServer{Login: "jansen", Name: name, MaxServers: 9}.Apply(tx, now)
				err = errors.Join(err, perr)
			}
			return err
		}))
		f.enforcer = New(c, Deps{Host: host.Host{Net: f, Rand: func(string) *rand.Rand { return rand.New(rand.NewPCG(1, 2)) }}, Self: &smtpclient.Identity{Hostname: "mx.provider.example"},
			Reader: port25.Reader{R: store}, Directory: directory.Reader{R: store}, Relay: relay.Reader{R: store}, Propose: f.propose,
			SendNotice: func(ctx context.Context, rec *port25.Record, notice port25.Notice) error {
				_, err := f.propose(ctx, port25.MarkNotified{Login: rec.Login, Number: notice.Number})
				return err
			},
			Sessions: func(mail.Login) ([]directory.Session, error) {
				return []directory.Session{{NAS: "nas1", ID: "1"}, {NAS: "203.0.113.9", ID: "2"}}, nil
			},
			RecordLoginEvent: func(_ context.Context, e directory.Event) (directory.EventResult, error) {
				t.Errorf("session %s is taken for ended", e.Session)
				return directory.EventResult{}, nil
			},
			Blocklists: func(context.Context, netip.Addr) ([]string, bool) { return nil, true },
			Lists:      f,
			Now:        func() mail.Time { return mail.At(time.Now()) }, Log: slog.New(slog.DiscardHandler), Metrics: metric.New()})
		ctx, stop := context.WithCancel(t.Context())
		var running sync.WaitGroup
		running.Go(func() { f.enforcer.Run(ctx) })
		defer running.Wait()
		defer stop()
		test(f)
	})
}

func TestOnlyRegisteredServersInOurNetworksAreTestedAndThenRest(t *testing.T) {
	c := Config{Test: TestConfig{Networks: []string{"192.0.2.0/24"}, Port: 25, Interval: 2 * day}}
	withFixture(t, c, func(f *fixture) {
		f.must(f.propose(t.Context(), port25.RequestTest{Login: "jansen", Address: netip.MustParseAddr("198.51.100.10")}))
		f.wantDialsAfter(time.Hour) // no test domain is configured
		c.Test.Domain = "test.example"
		f.enforcer.SetConfig(c)
		f.wantDialsAfter(2*day-time.Hour, "tcp 192.0.2.10:25")
		f.wantDialsAfter(2*time.Hour, "tcp 192.0.2.10:25")
		f.enforcer.SetLeader(false)
		f.wantDialsAfter(3 * day)
	})
}

func TestAnAccessServerThatFailsIsAskedAgainAndNoOtherAtAll(t *testing.T) {
	withFixture(t, Config{Radius: RadiusConfig{Filter: "closed", Servers: []AccessServer{{Name: "nas1", Address: "192.0.2.1:3799", Secret: "s"}}}}, func(f *fixture) {
		f.wantDialsAfter(time.Hour)
		f.must(f.propose(t.Context(), port25.AddComplaint{Login: "jansen", Text: "spam"}))
		f.wantDialsAfter(time.Second, "udp 192.0.2.1:3799")
		f.wantDialsAfter(6*time.Minute, "udp 192.0.2.1:3799")
		if got := f.enforcer.Warnings(); len(got) != 1 || !strings.Contains(got[0], "filter") {
			t.Errorf("warnings = %q", got)
		}
	})
}

func TestNoSuchSessionIsNotBelieved(t *testing.T) {
	withFixture(t, Config{Radius: RadiusConfig{Filter: "closed", Servers: []AccessServer{{Name: "nas1", Address: "192.0.2.1:3799", Secret: "s"}}}}, func(f *fixture) {
		f.mu.Lock()
		f.replyNoSession = true
		f.mu.Unlock()
		f.must(f.propose(t.Context(), port25.AddComplaint{Login: "jansen", Text: "spam"}))
		f.wantDialsAfter(time.Second, "udp 192.0.2.1:3799")
		f.must(f.propose(t.Context(), port25.CloseCase{Login: "jansen", Case: 1, Reason: "mended"}))
		f.wantDialsAfter(time.Second, "udp 192.0.2.1:3799")
		s := &directory.Session{NAS: "nas1", ID: "1"}
		if rec, err := f.enforcer.Reader().Record("jansen"); err != nil || rec.Filter.ResultFor(s).Failure == "" {
			t.Errorf("the filter counts as lifted: %v", err)
		}
		f.must(f.enforcer.Disconnect(context.Background(), "jansen", s, "stuck", "op"))
	})
}

func TestAFamilyWithoutASourceIsNotTested(t *testing.T) {
	c := Config{Test: TestConfig{Domain: "test.example", Networks: []string{"2001:db8::/32"}, Port: 25, Source: []string{"198.51.100.26"}}}
	withFixture(t, c, func(f *fixture) {
		a := netip.MustParseAddr("2001:db8::10")
		if err := f.enforcer.CheckTestable(a); err == nil || !strings.Contains(err.Error(), "port25.test.source") {
			t.Error(err)
		}
		c.Test.Source = []string{"198.51.100.26", "2001:db8::26"}
		f.enforcer.SetConfig(c)
		f.must(nil, f.enforcer.CheckTestable(a))
	})
}

func TestListedADSLLineIsClosedAtTheDeadlineOnlyIfConfigured(t *testing.T) {
	c := Config{Radius: RadiusConfig{Servers: []AccessServer{{Name: "nas1", Address: "192.0.2.1:3799", Secret: "s"}}}}
	withFixture(t, c, func(f *fixture) {
		f.must(nil, f.update(func(tx kv.Tx, now mail.Time) error {
			f.isListed = true
			_, err := directory.PutAccounts{Items: []directory.PutAccount{{IfVersion: directory.AnyVersion, Account: directory.Account{Login: "jansen", Access: directory.AccessADSL}}}}.Apply(tx, now)
			return err
		}))
		f.wantDialsAfter(10 * day)
		if cases := f.record().Cases; len(cases) != 1 || cases[0].NoteCount != 1 || !cases[0].IsOverdue(mail.At(time.Now())) {
			t.Fatalf("cases: %+v", cases)
		}
		f.enforcer.SetLeader(false)
		c.CloseOverdue = true
		f.enforcer.SetConfig(c)
		f.wantDialsAfter(time.Hour)
		f.enforcer.SetLeader(true)
		f.wantDialsAfter(time.Second, "udp 192.0.2.1:3799")
		f.wantDialsAfter(6*time.Minute, "udp 192.0.2.1:3799") // a failed disconnect is retried
		f.must(f.propose(t.Context(), port25.ReopenLine{Login: "jansen", Reason: "promised"}))
		f.wantDialsAfter(day)
	})
}

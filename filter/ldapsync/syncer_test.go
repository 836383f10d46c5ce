package ldapsync

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/go-ldap/ldap/v3"

	"bsmtpd/account/directory"
	"bsmtpd/filter/ldapsync/sources"
	"bsmtpd/filter/learned"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
)

// fixture is the state, network and LDAP server of a Syncer.
type fixture struct {
	host.Net
	host.DNS
	t      *testing.T
	db     *kv.Store
	key    sources.Key
	syncer *Syncer
	stop   func()

	mu       sync.Mutex // guards the fields below, and changes of db
	users    string     // the local parts in the directory
	bindCode byte
	stalls   bool
	dialed   []string
}

func now() mail.Time { return mail.At(time.Now()) }

func runFixture(t *testing.T, test func(*fixture)) {
	synctest.Test(t, func(t *testing.T) {
		db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
		if err != nil {
			t.Fatal(err)
		}
		defer db.Close()
		fx := &fixture{t: t, db: db, key: sources.Key{Login: "jansen", Domain: "jansen.example"}, users: "anna bob"}
		fx.must(fx.update(func(tx kv.Tx) error {
			_, err1 := directory.PutAccounts{By: "op", Items: []directory.PutAccount{{Account: directory.Account{Login: "jansen"}}}}.Apply(tx, now())
			_, err2 := directory.PutDomains{By: "op", Items: []directory.PutDomain{{Domain: directory.Domain{Name: "jansen.example", Login: "jansen"}}}}.Apply(tx, now())
			return errors.Join(err1, err2)
		}))
		fx.start()
		defer func() { fx.stop() }()
		test(fx)
	})
}

func (fx *fixture) start() {
	fx.syncer = New(Deps{Host: host.Host{Net: fx, DNS: fx}, Sources: sources.Reader{R: fx.db}, Directory: directory.Reader{R: fx.db}, Proposer: fx, Now: now,
		Limits: func() directory.Limits { return directory.Limits{} }, SourceIPs: func() []netip.Addr { return nil },
		RouteGuards: func(context.Context, mail.Login) (*smtpclient.RouteGuard, error) {
			return new(smtpclient.RouteGuard), nil
		},
		Log: slog.New(slog.DiscardHandler), Metrics: metric.New()})
	ctx, cancel := context.WithCancel(fx.t.Context())
	var wg sync.WaitGroup
	wg.Go(func() { fx.syncer.Run(ctx) })
	fx.stop = func() { cancel(); wg.Wait() }
	synctest.Wait()
}

func (fx *fixture) must(err error) {
	fx.t.Helper()
	if err != nil {
		fx.t.Fatal(err)
	}
}

func (fx *fixture) update(apply func(kv.Tx) error) error {
	fx.mu.Lock()
	defer fx.mu.Unlock()
	tx := fx.db.Begin()
	if err := apply(tx); err != nil {
		tx.Discard()
		return err
	}
	return tx.Commit()
}

func (fx *fixture) ProposeCommand(_ context.Context, req command.Request) (result any, err error) {
	err = fx.update(func(tx kv.Tx) (err error) {
		switch c := req.Command().(type) {
		case sources.Configure:
			err = c.Apply(tx, now())
		case sources.Begin:
			result, err = c.Apply(tx, now())
		case sources.Finish:
			result, err = c.Apply(tx, now())
		}
		return err
	})
	return result, err
}

func (fx *fixture) Addrs(_ context.Context, name string) ([]netip.Addr, bool, error) {
	if name == "inside.example" {
		return []netip.Addr{netip.MustParseAddr("10.0.0.1")}, false, nil
	}
	return []netip.Addr{netip.MustParseAddr("192.0.2.1")}, false, nil
}

func (fx *fixture) Dial(_ context.Context, _ string, _ netip.Addr, address string) (net.Conn, error) {
	fx.set(func() { fx.dialed = append(fx.dialed, address) })
	client, server := net.Pipe()
	go serveLDAP(server, func(request string) (ops []string) {
		fx.mu.Lock()
		defer fx.mu.Unlock()
		switch {
		case fx.stalls:
			return nil
		case request[0] == 0x60:
			return []string{result(0x61, fx.bindCode, "password hunter2")}
		case request[0] == 0x77:
			return []string{result(0x78, ldap.LDAPResultProtocolError, "")}
		}
		for user := range strings.FieldsSeq(fx.users) {
			ops = append(ops, entry("mail", user+"@jansen.example"))
		}
		return append(ops, done(0))
	})
	return client, nil
}

func (fx *fixture) set(change func()) {
	fx.mu.Lock()
	defer fx.mu.Unlock()
	change()
}

// connections returns the addresses dialed so far.
func (fx *fixture) connections() (dialed []string) {
	fx.set(func() { dialed = fx.dialed })
	return dialed
}

// configure stores a customer's source with the given changes.
func (fx *fixture) configure(change func(*sources.Settings)) error {
	s := sources.Settings{Server: sources.Server{URL: "ldap://dc.example", NoTLS: true, BindDN: "cn=sync"}, Password: "hunter2", BaseDN: "dc=example", SetBy: directory.RouteByCustomer}
	if change != nil {
		change(&s)
	}
	return fx.syncer.Configure(fx.t.Context(), sources.Configure{Key: fx.key, Settings: s, By: "test"})
}

func (fx *fixture) sync(users string, acceptShrink bool) {
	fx.set(func() { fx.users = users })
	fx.must(fx.syncer.Sync(fx.t.Context(), fx.key, "test", acceptShrink))
}

func (fx *fixture) logIn(session, address string) {
	fx.must(fx.update(func(tx kv.Tx) error {
		_, err := directory.Event{Kind: directory.EventStart, Login: "jansen", NAS: "nas", Session: session, Address: netip.MustParseAddr(address)}.Apply(tx, now(), 0)
		return err
	}))
}

func (fx *fixture) source() *sources.Source {
	fx.t.Helper()
	s, err := sources.Reader{R: fx.db}.Require(fx.key)
	fx.must(err)
	return s
}

// want checks the list, the problem and the number of connections so far, after waiting for d.
func (fx *fixture) want(d time.Duration, list string, problem sources.Problem, connections int) {
	fx.t.Helper()
	time.Sleep(d)
	synctest.Wait()
	locals, err := learned.Reader{R: fx.db}.ListedRecipients(fx.key.Login, fx.key.Domain)
	fx.must(err)
	if status := fx.source().Status; strings.Join(locals, " ") != list || status.Problem != problem || len(fx.connections()) != connections {
		fx.t.Fatalf("list %q, status %+v, connections %q; want %q, %q, %d", locals, status, fx.connections(), list, problem, connections)
	}
}

func TestSyncsFollowTheScheduleAndLogins(t *testing.T) {
	runFixture(t, func(fx *fixture) {
		fx.must(fx.configure(nil))
		fx.want(10*time.Second, "anna bob", "", 1)
		fx.set(func() { fx.users = "anna bob carl" })
		fx.want(59*time.Minute, "anna bob", "", 1)
		fx.want(time.Minute, "anna bob carl", "", 2)
		for _, session := range []string{"1", "2", "3"} {
			fx.logIn(session, "192.0.2.7")
			fx.want(10*time.Second, "anna bob carl", "", 2)
		}
		fx.want(30*time.Minute, "anna bob carl", "", 3)
		fx.syncer.SetLeader(false)
		fx.want(2*time.Hour, "anna bob carl", "", 3)
	})
}

func TestAnOutdatedListIsRefreshedOncePerMinute(t *testing.T) {
	runFixture(t, func(fx *fixture) {
		wantCurrent := func(since mail.Time, want bool) {
			t.Helper()
			if got, err := fx.syncer.IsCurrent(fx.key.Login, fx.key.Domain, since); got != want || err != nil {
				t.Errorf("current since %d: %v, %v", since, got, err)
			}
		}
		refresh := func() mail.Time {
			since, err := fx.syncer.NextSync(fx.key.Login, fx.key.Domain)
			fx.must(err)
			fx.syncer.Refresh(fx.t.Context(), fx.key.Login, fx.key.Domain)
			return since
		}
		wantCurrent(refresh(), true)
		fx.must(fx.configure(nil))
		wantCurrent(0, false)
		fx.want(10*time.Second, "anna bob", "", 1)
		fx.set(func() { fx.users = "anna bob carl" })
		first := refresh()
		wantCurrent(first, false)
		fx.want(time.Minute, "anna bob", "", 1)
		wantCurrent(refresh(), true)
		wantCurrent(refresh(), false)
		wantCurrent(first, true)
		fx.syncer.SetLeader(false)
		time.Sleep(maxListAge)
		wantCurrent(first, false)
		fx.want(0, "anna bob carl", "", 2)
	})
}

func TestAFailedSyncOrNewSettingsOutdateTheList(t *testing.T) {
	runFixture(t, func(fx *fixture) {
		wantCurrent := func(when string, want bool) {
			t.Helper()
			if got, err := fx.syncer.IsCurrent(fx.key.Login, fx.key.Domain, 0); got != want || err != nil {
				t.Errorf("current %s: %v, %v", when, got, err)
			}
		}
		fx.must(fx.configure(nil))
		fx.sync("a b c d", false)
		fx.sync("a new", false)
		wantCurrent("although the directory has an unlisted address", false)
		fx.sync("a b c d", false)
		wantCurrent("after a sync", true)
		fx.set(func() { fx.stalls = true })
		fx.must(fx.configure(func(s *sources.Settings) { s.BaseDN = "dc=wider" }))
		fx.sync("a b c d new", false)
		wantCurrent("during the first sync with new settings", false)
	})
}

func TestAStalledDirectoryDelaysFewRecipientsAndIsLeftAlone(t *testing.T) {
	runFixture(t, func(fx *fixture) {
		fx.syncer.SetLeader(false)
		fx.set(func() { fx.stalls = true })
		fx.must(fx.configure(nil))
		start := time.Now()
		for range 10 {
			fx.syncer.Refresh(fx.t.Context(), fx.key.Login, fx.key.Domain)
		}
		if waited := time.Since(start); waited > refreshWait {
			t.Errorf("ten recipients waited for %s", waited)
		}
		for range 10 {
			time.Sleep(time.Minute)
			fx.syncer.Refresh(fx.t.Context(), fx.key.Login, fx.key.Domain)
		}
		fx.want(0, "", sources.Unreachable, 1)
	})
}

func TestDomainsWithOnePasswordShareItsRetries(t *testing.T) {
	runFixture(t, func(fx *fixture) {
		var keys []sources.Key
		for _, name := range []mail.Domain{"a.example", "b.example", "c.example", "d.example", "e.example", "f.example"} {
			fx.must(fx.update(func(tx kv.Tx) error {
				_, err := directory.PutDomains{By: "op", Items: []directory.PutDomain{{Domain: directory.Domain{Name: name, Login: "jansen"}}}}.Apply(tx, now())
				return err
			}))
			fx.key.Domain = name
			keys = append(keys, fx.key)
			fx.must(fx.configure(nil))
		}
		time.Sleep(time.Minute)
		fx.set(func() { fx.bindCode, fx.dialed = ldap.LDAPResultInvalidCredentials, nil })
		for range 50 {
			time.Sleep(time.Minute)
			for _, k := range keys {
				fx.syncer.Refresh(fx.t.Context(), k.Login, k.Domain)
			}
		}
		fx.set(func() {
			if len(fx.dialed) != 1 {
				t.Errorf("%d rejected binds in an hour", len(fx.dialed))
			}
			fx.bindCode = 0
		})
		time.Sleep(30 * time.Minute)
		for _, fx.key = range keys {
			if status := fx.source().Status; status.Problem == sources.BadBind || now().Sub(status.Started) > 30*time.Minute {
				t.Errorf("%s was not synced again: %+v", fx.key.Domain, status)
			}
		}
	})
}

// A returning domain loses its list if that exceeds a limit, but keeps its source.
func TestASyncRepairsAListThatLacksSyncedAddresses(t *testing.T) {
	runFixture(t, func(fx *fixture) {
		fx.must(fx.configure(nil))
		fx.sync("anna bob", false)
		fx.must(fx.update(func(tx kv.Tx) error {
			_, err := learned.ChangeRecipients{Domain: fx.key.Domain, Remove: []string{"bob"}}.Apply(tx, now(), fx.key.Login)
			return err
		}))
		fx.sync("anna bob", false)
		fx.want(0, "anna bob", "", 2)
	})
}

func TestAMuchSmallerResultNeedsConsent(t *testing.T) {
	runFixture(t, func(fx *fixture) {
		fx.must(fx.configure(nil))
		fx.sync("a b c d e f g h", false)
		fx.sync("a b c d e f", false)
		fx.sync("a b c x y z", false)
		fx.want(0, "a b c d e f", sources.Shrunk, 3)
		if w := fx.syncer.Warnings(); len(w) != 1 || !strings.Contains(w[0], "jansen.example") {
			t.Errorf("warnings %q", w)
		}
		fx.sync("a b", true) // more is missing than the user has seen
		fx.want(0, "a b c d e f", sources.Shrunk, 4)
		fx.sync("a b", true)
		fx.want(0, "a b", "", 5)
		if w := fx.syncer.Warnings(); w != nil {
			t.Errorf("warnings %q", w)
		}
		fx.sync("", true)
		fx.want(0, "a b", sources.Empty, 6)
	})
}

func TestAnInterruptedSyncChangesNothingAndIsRepeated(t *testing.T) {
	runFixture(t, func(fx *fixture) {
		fx.must(fx.configure(nil))
		fx.sync("anna", false)
		fx.set(func() { fx.stalls = true })
		fx.sync("anna bob", false)
		interrupted := fx.source().Status.Started
		fx.stop()
		fx.set(func() { fx.stalls = false })
		fx.start()
		fx.want(time.Minute, "anna", "", 2)
		fx.want(sources.SyncTimeout, "anna bob", "", 3)
		if _, err := command.Propose(fx.t.Context(), fx, sources.Finish{Key: fx.key, Started: interrupted, Locals: []string{"anna"}}); mail.KindOf(err) != mail.Conflict {
			t.Errorf("a late result: %v", err)
		}
	})
}

func TestARejectedPasswordIsRarelyRetriedAndNeverQuoted(t *testing.T) {
	runFixture(t, func(fx *fixture) {
		fx.set(func() { fx.bindCode = ldap.LDAPResultInvalidCredentials })
		fx.must(fx.configure(nil))
		fx.want(59*time.Minute, "", sources.BadBind, 1)
		if detail := fx.source().Status.Detail; !strings.Contains(detail, "password [secret]") {
			t.Errorf("detail %q", detail)
		}
		fx.want(2*time.Minute, "", sources.BadBind, 2)
	})
}

func TestTheStoredPasswordStaysWithItsServer(t *testing.T) {
	runFixture(t, func(fx *fixture) {
		fx.must(fx.configure(nil))
		for name, change := range map[string]func(*sources.Settings){
			"host":    func(s *sources.Settings) { s.Server.URL = "ldap://other.example" },
			"port":    func(s *sources.Settings) { s.Server.URL += ":3268" },
			"TLS":     func(s *sources.Settings) { s.Server.NoTLS = false },
			"user":    func(s *sources.Settings) { s.Server.BindDN = "cn=other" },
			"partner": func(s *sources.Settings) { s.SetBy = directory.RouteByPartner },
		} {
			if err := fx.configure(func(s *sources.Settings) { s.Password = ""; change(s) }); mail.KindOf(err) != mail.Invalid {
				t.Errorf("%s: %v", name, err)
			}
		}
		fx.must(fx.configure(func(s *sources.Settings) { s.Password, s.Filter, s.SetBy = "", "mail=*", directory.RouteByOperator }))
		if s := fx.source().Settings; s.Password != "hunter2" || s.SetBy != directory.RouteByCustomer || s.Filter != "(mail=*)" {
			t.Errorf("settings %+v", s)
		}
	})
}

func TestOnlyAnOperatorsURLMayBeInternal(t *testing.T) {
	runFixture(t, func(fx *fixture) {
		for _, url := range []string{"ldap://10.0.0.1", "ldap://192.0.2.1:22"} {
			if err := fx.configure(func(s *sources.Settings) { s.Server.URL = url }); mail.KindOf(err) != mail.Invalid {
				t.Errorf("%s: %v", url, err)
			}
		}
		fx.must(fx.configure(func(s *sources.Settings) { s.Server.URL = "ldap://inside.example" }))
		fx.want(time.Minute, "", sources.Internal, 0)
		fx.must(fx.configure(func(s *sources.Settings) { s.Server.URL, s.SetBy = "ldap://inside.example", directory.RouteByOperator }))
		fx.want(time.Minute, "anna bob", "", 1)
	})
}

func TestTheLoginAddressIsUsedOnceTheCustomerIsOnline(t *testing.T) {
	runFixture(t, func(fx *fixture) {
		fx.must(fx.configure(func(s *sources.Settings) {
			s.Server.NoTLS, s.Server.LoginAddress, s.SetBy = false, true, directory.RouteByOperator
		}))
		fx.want(10*time.Second, "", sources.Offline, 0)
		fx.logIn("1", "10.0.0.1")
		fx.want(10*time.Second, "", sources.Internal, 0)
		fx.logIn("2", "192.0.2.77")
		fx.want(time.Minute, "", sources.BadTLS, 1) // the server refuses StartTLS
		if fx.dialed[0] != "192.0.2.77:389" {
			t.Errorf("dialed %q", fx.dialed)
		}
	})
}

func TestCustomersRequestsAreRateLimited(t *testing.T) {
	runFixture(t, func(fx *fixture) {
		for range maxRequestsPerHour {
			fx.must(fx.syncer.CountRequest("jansen"))
		}
		if err := fx.syncer.CountRequest("jansen"); mail.KindOf(err) != mail.Limit {
			t.Error(err)
		}
		fx.must(fx.syncer.CountRequest("other"))
	})
}

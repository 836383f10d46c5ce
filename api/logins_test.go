package api

import (
	"fmt"
	"net/http/httptest"
	"net/netip"
	"strings"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/client"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// The result reports an existing delivery session, or a hold that prevents one.
func TestLoginAndRetryReportWhatBlocksDelivery(t *testing.T) {
	for name, c := range map[string]struct {
		before func(fx *fixture)
		login  wire.LoginResult
		retry  wire.Triggered
	}{
		"nothing": {func(*fixture) {}, wire.LoginResult{Triggered: true}, wire.Triggered{State: "due"}},
		"a session": {func(fx *fixture) {
			noError(t, fx.apply(func(txn *spool.Txn) error {
				_, err := spool.Claim{Queue: "account/jansen", Node: "n2", TTL: time.Hour, Cause: spool.CauseTimer}.Apply(txn)
				return err
			}))
			time.Sleep(2 * time.Millisecond)
		}, wire.LoginResult{Triggered: true, Busy: "n2"}, wire.Triggered{State: "busy", Node: "n2"}},
		"a hold": {func(fx *fixture) {
			noError(t, fx.admin.HoldQueue(fx.ctx(), "account/jansen", wire.QueueHold{Reason: "moving"}))
		},
			wire.LoginResult{Held: true}, wire.Triggered{State: "held"}},
		"all is suspended": {func(fx *fixture) {
			noError(t, fx.apply(func(txn *spool.Txn) error { return spool.Suspend{Scope: spool.ScopeAll, By: "me"}.Apply(txn) }))
		}, wire.LoginResult{Held: true}, wire.Triggered{State: "held"}},
	} {
		t.Run(name, func(t *testing.T) {
			fx := newFixture(t)
			fx.addAccount("jansen", "192.0.2.10")
			fx.enqueue("account/jansen", "a@b.example", "x@jansen.example", 100, 0)
			c.before(fx)
			c.login.Login, c.login.Online, c.login.Queued, c.retry.Messages = "jansen", true, 1, 1
			if r, err := fx.admin.SendLogin(fx.ctx(), wire.LoginEvent{Login: "jansen", Address: "192.0.2.10", NAS: "nas1", Session: "1"}); err != nil || r != c.login {
				t.Errorf("%+v %v", r, err)
			}
			if r, err := fx.admin.RetryQueue(fx.ctx(), "account/jansen"); err != nil || r != c.retry {
				t.Errorf("%+v %v", r, err)
			}
		})
	}
}

func TestALoginEventIsRecordedAndShown(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen", "192.0.2.10")
	fx.enqueue("account/jansen", "a@b.example", "x@jansen.example", 100, 0)
	start := wire.LoginEvent{Login: "Jansen", Address: "192.0.2.10", NAS: "nas1", Session: "1"}
	r, err := fx.admin.SendLogin(fx.ctx(), start)
	if err != nil || r != (wire.LoginResult{Login: "jansen", Online: true, Triggered: true, Queued: 1}) {
		t.Fatalf("%+v %v", r, err)
	}
	if r, err = fx.admin.SendLogin(fx.ctx(), start); err != nil || !r.Duplicate || r.Triggered {
		t.Fatalf("%+v %v", r, err)
	}
	r, err = fx.admin.SendLogin(fx.ctx(), wire.LoginEvent{Login: "jansen", Address: "198.51.100.1", NAS: "nas1", Session: "2"})
	if err != nil || !r.Debounced || r.Double != "session" {
		t.Fatalf("%+v %v", r, err)
	}
	r, err = fx.admin.SendLogin(fx.ctx(), wire.LoginEvent{Login: "nobody"})
	if err != nil || r != (wire.LoginResult{Login: "nobody", Unknown: true}) {
		t.Fatalf("%+v %v", r, err)
	}

	if _, text := fx.rawAdmin("GET", "/metrics", ""); !strings.Contains(text, `bsmtpd_api_login_duplicates_total{way="session"} 1`) {
		t.Error("the double login was not counted")
	}
	p, err := fx.admin.Login(fx.ctx(), "jansen")
	if err != nil || !p.Online || len(p.Sessions) != 2 || p.Sessions[0].Address != "192.0.2.10" || p.Doubles == 0 {
		t.Fatalf("%+v %v", p, err)
	}
	fx.addAccount("offline")
	for _, e := range []string{"start", "stop"} {
		if _, err := fx.admin.SendLogin(fx.ctx(), wire.LoginEvent{Login: "offline", Event: e, NAS: "n", Session: "9"}); err != nil {
			t.Fatal(err)
		}
	}
	names := func(online, double bool) string {
		var out []string
		for _, p := range collect(t, fx.admin.Logins(fx.ctx(), online, double, client.Page{})) {
			out = append(out, string(p.Login))
		}
		return strings.Join(out, " ")
	}
	if got := names(false, false) + "/" + names(true, false) + "/" + names(false, true); got != "jansen offline/jansen/jansen" {
		t.Fatal(got)
	}
	if r, err = fx.admin.SendLogin(fx.ctx(), wire.LoginEvent{Login: "jansen", Event: "stop", NAS: "nas1", Session: "2"}); err != nil || r.Queued != 1 || r.Triggered {
		t.Errorf("stop event with one message queued: %+v %v", r, err)
	}
	_, err = fx.admin.Login(fx.ctx(), "nobody")
	wantKind(t, err, mail.NotFound, "no login event")
}

// An invalid event normally gets 422, but FreeRADIUS gets 200 because it would retry forever.
func TestAnImpossibleLoginIsRefusedAndFreeRADIUSGoesOn(t *testing.T) {
	fx := newFixture(t)
	post := func(section, body string) (int, string) {
		r := httptest.NewRequest("POST", wire.Prefix+"/logins", strings.NewReader(body))
		r.Header.Set("Content-Type", "application/json")
		r.Header.Set("X-FreeRADIUS-Section", section)
		rec := httptest.NewRecorder()
		fx.server.admin.ServeHTTP(rec, r)
		return rec.Code, rec.Body.String()
	}
	const invalid = `{"login":"jan jansen","event":"start","address":"","nas":"nas1","session":"s1"}`
	if code, text := post("", invalid); code != 422 || !strings.Contains(text, `\"jan jansen\" contains invalid character`) {
		t.Errorf("an API client received %d %s", code, text)
	}
	if code, text := post("accounting", invalid); code != 200 || !strings.Contains(text, `"unknown":true`) {
		t.Errorf("FreeRADIUS received %d %s", code, text)
	}
	fx.commandErr = mail.Fail(mail.Unavailable, "no leader")
	if code, text := post("accounting", `{"login":"jansen"}`); code != 503 {
		t.Errorf("what may succeed later: %d %s", code, text)
	}
	fx.commandErr = nil
	if _, text := fx.rawAdmin("GET", "/metrics", ""); !strings.Contains(text, `bsmtpd_api_login_events_total{outcome="refused",source="cli"} 2`) {
		t.Error("what was refused is not counted")
	}
}

func TestTheAuditIsReadInBothDirections(t *testing.T) {
	fx := newFixture(t)
	const n = endpoint.PageSize + 20
	if err := fx.apply(func(txn *spool.Txn) error {
		for i := range n {
			rec := directory.AuditRecord{By: fmt.Sprint("by", i%2), Action: "queue hold", Object: fmt.Sprint("o", i%3)}
			if err := rec.Apply(txn.Tx, txn.Now); err != nil {
				return err
			}
		}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	seqs := func(f client.AuditFilter, p client.Page) []uint64 {
		var out []uint64
		for _, r := range collect(t, fx.admin.Audit(fx.ctx(), f, p)) {
			out = append(out, r.Seq)
		}
		return out
	}
	newest, oldest := seqs(client.AuditFilter{}, client.Page{}), seqs(client.AuditFilter{Oldest: true}, client.Page{})
	if len(newest) != n || len(oldest) != n || newest[0] != n || newest[n-1] != 1 || oldest[0] != 1 {
		t.Fatal(len(newest), len(oldest))
	}
	if got := fmt.Sprint(seqs(client.AuditFilter{}, client.Page{After: "4", Limit: 9})); got != "[3 2 1]" {
		t.Fatal(got)
	}
	if got := fmt.Sprint(seqs(client.AuditFilter{Oldest: true, By: "by1", Object: "o2", Action: "queue"}, client.Page{After: "3", Limit: 2})); got != "[6 12]" {
		t.Fatal(got)
	}
	if err := fx.apply(func(txn *spool.Txn) error {
		rec := directory.AuditRecord{By: "person/marloes", Action: "account set", Object: "account/jansen"}
		return rec.Apply(txn.Tx, txn.Now)
	}); err != nil {
		t.Fatal(err)
	}
	if got := seqs(client.AuditFilter{Object: "Jansen", By: "marloes", Action: "Account"}, client.Page{}); len(got) != 1 {
		t.Fatal("the action cannot be found by name:", got)
	}
	if got := seqs(client.AuditFilter{Action: "accounts"}, client.Page{}); got != nil {
		t.Fatal(got)
	}
}

func TestAListThatIsNotWholeEndsWithItsProblem(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("a")
	fx.addAccount("c")
	if err := fx.apply(func(txn *spool.Txn) error { return txn.Tx.Set([]byte("A/b"), []byte{0xff}) }); err != nil {
		t.Fatal(err)
	}
	var got []mail.Login
	var last error
	for a, err := range fx.admin.Accounts(fx.ctx(), client.Page{}) {
		if err != nil {
			last = err
			break
		}
		got = append(got, a.Login)
	}
	if fmt.Sprint(got) != "[a c]" {
		t.Fatal(got)
	}
	wantKind(t, last, mail.Broken, "A/b")
}

func TestSourcesComeWithConfigurationForTheOtherSide(t *testing.T) {
	fx := newFixture(t)
	s, err := fx.admin.Sources(fx.ctx())
	if err != nil || len(s.Addresses) != 0 || len(s.Snippets) != 0 {
		t.Fatal(s, err)
	}
	fx.sources = []netip.Addr{netip.MustParseAddr("192.0.2.1"), netip.MustParseAddr("2001:db8::1")}
	if s, err = fx.admin.Sources(fx.ctx()); err != nil {
		t.Fatal(err)
	}
	want := map[string]string{"postfix": "192.0.2.1/32\tOK", "exchange": "New-ReceiveConnector", "microsoft365": "Set-HostedConnectionFilterPolicy",
		"nftables": "ip6 saddr { 2001:db8::1 } tcp dport 25 accept", "cisco": "permit tcp host 192.0.2.1 any eq smtp", "spf": "trusted_networks 192.0.2.1 2001:db8::1"}
	for _, sn := range s.Snippets {
		if strings.HasSuffix(sn.For, ", later") { // this snippet only blocks all other addresses
			continue
		}
		if !strings.Contains(sn.Text, want[sn.For]) || !strings.Contains(sn.Text, "192.0.2.1") || !strings.Contains(sn.Text, "2001:db8::1") {
			t.Errorf("%s:\n%s", sn.For, sn.Text)
		}
		delete(want, sn.For)
	}
	if len(want) != 0 {
		t.Error(want)
	}
}

package api

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// newHealthyFixture returns a fixture in which jansen's account has no delivery problems.
func newHealthyFixture(t *testing.T) *fixture {
	fx := newSimulatedFixture(t)
	fx.addAccount("jansen", "192.0.2.10")
	fx.net.mx["jansen.example"] = []*net.MX{{Host: "mx1.provider.example.", Pref: 10}}
	fx.net.banners["192.0.2.10:25"] = "220 mail.jansen.example ESMTP"
	if _, err := fx.admin.SendLogin(fx.ctx(), wire.LoginEvent{Login: "jansen", Address: "192.0.2.10"}); err != nil {
		t.Fatal(err)
	}
	return fx
}

func (fx *fixture) explain() wire.Explain {
	fx.t.Helper()
	e, err := fx.admin.Explain(fx.ctx(), "jansen", true, true)
	if err != nil {
		fx.t.Fatal(err)
	}
	return e
}

func findCheck(t *testing.T, e wire.Explain, name string) wire.Check {
	t.Helper()
	for _, c := range e.Checks {
		if c.Name == name {
			return c
		}
	}
	t.Fatalf("no check %s", name)
	return wire.Check{}
}

func TestWhereNothingIsWrongTheExplanationSaysSo(t *testing.T) {
	fx := newHealthyFixture(t)
	e := fx.explain()
	if e.Verdict != wire.OK || !strings.HasPrefix(e.Summary, "no problems found") || e.Banner != "220 mail.jansen.example ESMTP" {
		t.Fatalf("%+v", e)
	}
	var names []string
	for _, c := range e.Checks {
		names = append(names, c.Name)
		if c.Verdict == wire.Bad || c.Verdict == wire.Warn || c.Found == "" {
			t.Errorf("%+v", c)
		}
	}
	if got := strings.Join(names, " "); got != "account intake domains quota hold server route port25 banner open-relay last-attempt returned next-attempt queue presence double-login debounce" {
		t.Fatal(got)
	}
	if c := findCheck(t, e, "open-relay"); c.Found != "no open case, and no passed open relay test on record" || c.Verdict != wire.Skipped {
		t.Fatal(c)
	}
	_, err := fx.admin.Explain(fx.ctx(), "nobody", true, true)
	wantKind(t, err, mail.NotFound, "nobody")
}

func TestExplainReportsWhatBlocksDelivery(t *testing.T) {
	tier.LongUnderRace(t)
	for _, c := range []struct {
		name    string
		change  []func(*fixture)
		check   string
		verdict wire.Verdict
		found   string
		advice  string
	}{
		{"the account is inactive", []func(*fixture){patchAccount(wire.AccountPatch{Inactive: new("not paid")})}, "account", wire.Bad, "not paid", "account set jansen"},
		{"the server refuses everybody's mail", []func(*fixture){func(fx *fixture) { fx.admitErr = mail.Fail(mail.LowSpace, "short of space") }}, "intake", wire.Bad, "not accepting new mail: short of space", "all customers"},
		{"no MX", []func(*fixture){func(fx *fixture) { delete(fx.net.mx, "jansen.example") }}, "domains", wire.Bad, "has no MX record", "must point to mx1.provider.example"},
		{"MX elsewhere", []func(*fixture){setMX("mail.other.example")}, "domains", wire.Bad, "10 mail.other.example", "the primary MX is another server"},
		{"the domain has moved away", []func(*fixture){setMX("mail.other.example")}, "domains", wire.Bad, "10 mail.other.example", `moved to another provider, run "bsmtpd domain remove jansen.example"`},
		{"MX partly elsewhere", []func(*fixture){setMX("MX1.provider.example", "backup.other.example")}, "domains", wire.Warn, "20 backup.other.example", "bypass this server"},
		{"nothing to push to", []func(*fixture){patchAccount(wire.AccountPatch{Addresses: &[]string{}})}, "route", wire.Bad, "no route or fixed IP address", "--route HOST"},
		{"a route that does not exist", []func(*fixture){patchAccount(wire.AccountPatch{Route: new("mail.nowhere.example")})}, "route", wire.Bad, "host not found", "correct the route"},
		{"port 25 refuses", []func(*fixture){func(fx *fixture) { delete(fx.net.banners, "192.0.2.10:25") }}, "port25", wire.Bad, "connection refused", "nothing is listening on port 25"},
		{"port 25 hangs", []func(*fixture){hangServer}, "port25", wire.Bad, "received no banner", "a firewall drops traffic to port 25"},
		{"the server refuses", []func(*fixture){setBanner("554 no service")}, "port25", wire.Bad, "554 no service", "the server's reply"},
		{"a PIX", []func(*fixture){setBanner("220 *********0*2******")}, "banner", wire.Warn, "PIX firewall", "no fixup protocol smtp"},
		{"offline", []func(*fixture){func(fx *fixture) { fx.commandOffset = time.Minute }, func(fx *fixture) {
			fx.admin.SendLogin(fx.ctx(), wire.LoginEvent{Login: "jansen", Event: "stop"})
			fx.commandOffset = 0
		}}, "presence", wire.Warn, "has been offline for", "delivered when the customer comes online"},
		{"a lost Stop", []func(*fixture){startLoginSession("192.0.2.10", "s1"), func(fx *fixture) {
			fx.limits.SessionLifetime = 48 * time.Hour
			fx.clockOffset = 49 * time.Hour
		}}, "presence", wire.Warn, "timed out without an accounting Stop", "Interim-Update packets"},
		{"a damaged row of presence", []func(*fixture){startLoginSession("192.0.2.10", "s1"), func(fx *fixture) {
			batch := fx.store.Begin()
			if err := errors.Join(batch.Set([]byte("P/jansen"), []byte{0xff}), batch.Commit()); err != nil {
				panic(err)
			}
		}}, "presence", wire.Warn, "its record is damaged", "does not prevent delivery"},
		{"a second session", []func(*fixture){startLoginSession("192.0.2.10", "s1"), startLoginSession("192.0.2.11", "s2")}, "double-login", wire.Warn, "duplicate login", "used on two connections"},
		{"a wrong address", []func(*fixture){startLoginSession("198.51.100.1", "s1")}, "double-login", wire.Warn, "duplicate login", "not the account's"},
		{"the last attempt failed", []func(*fixture){enqueueAged(time.Hour), func(fx *fixture) { fx.failAttempt("account/jansen", "no route to host", 30*time.Minute) }}, "last-attempt", wire.Bad, "no route to host", "see the server and port 25 checks"},
		{"a node lacks the client certificate", []func(*fixture){enqueueAged(time.Hour), func(fx *fixture) { fx.failAttempt("account/jansen", "unknown client certificate", 30*time.Minute) }}, "last-attempt", wire.Bad, "unknown client certificate", "on every node"},
		{"the password was missing", []func(*fixture){enqueueAged(time.Hour), func(fx *fixture) {
			fx.failAttempt("account/jansen", "the route has a user name but no password", 30*time.Minute)
		}}, "last-attempt", wire.Bad, "no password", "corrected"},
		{"three attempts failed", []func(*fixture){enqueueAged(time.Hour), failAttempts(3)}, "last-attempt", wire.Bad, "failed (3 consecutive failures): no route", "see the server and port 25 checks"},
		{"a new attempt after one that failed", []func(*fixture){enqueueAged(time.Hour), failAttempts(1), claimOnOtherNode}, "last-attempt", wire.Warn, " s ago (retry timer); previous attempt: failed: no route", "when the session has ended"},
		{"a new attempt after many that failed", []func(*fixture){enqueueAged(time.Hour), failAttempts(3), claimOnOtherNode}, "last-attempt", wire.Bad, "previous attempt: failed (3 consecutive failures)", "when the session has ended"},
		{"a new attempt after one that was answered and brought nothing", []func(*fixture){enqueueAged(time.Hour), attemptWithReply(diskFull), claimOnOtherNode}, "last-attempt", wire.Warn, "previous attempt: reached the server: 452 4.3.1 disk full", "when the session has ended"},
		{"a first attempt", []func(*fixture){enqueueAged(time.Hour), claimOnOtherNode}, "last-attempt", wire.OK, "in progress", ""},
		{"a server that takes nothing", []func(*fixture){enqueueAged(time.Hour), denyRelay}, "server", wire.Bad, "has refused all mail: 554 5.7.1 Relay access denied", "account route jansen HOST"},
		{"a server that takes nothing for one domain", []func(*fixture){func(fx *fixture) { fx.clockOffset = time.Hour }, enqueueAged(time.Hour), attemptWithReply(mail.Reply{Code: 454, Status: mail.Status{4, 7, 1}, Text: "Relay access denied"})}, "server", wire.Bad,
			"does not accept mail for jansen.example (queued for 60 min): 454 4.7.1 Relay access denied", "add the domain; the mail stays queued"},
		{"a new server without users", []func(*fixture){enqueueAged(time.Hour), rejectAllUsers}, "server", wire.Bad, "has refused all mail: 550 5.1.1 User unknown", "must create the users"},
		{"a route that was changed since", []func(*fixture){enqueueAged(time.Hour), denyRelay, patchAccount(wire.AccountPatch{Route: new("192.0.2.10")})}, "server", wire.Warn, "before the account was last changed", "queue retry --account jansen"},
		{"mail went back", []func(*fixture){enqueueAged(time.Hour), rejectMessage}, "returned", wire.Warn, "1 message bounced", "queue requeue --account jansen --state bounced"},
		{"the server rejects our notices", []func(*fixture){enqueueAged(time.Hour), rejectNotice}, "returned", wire.Warn, "rejected 1 message with a null sender", "notifications in their spam filter"},
		{"debounced", []func(*fixture){enqueueAged(0), startLoginSession("192.0.2.10", "s1"), startLoginSession("192.0.2.10", "s1b")}, "debounce", wire.Warn, "1 login debounced since a login triggered delivery", "queue retry --account jansen"},
		{"nearly full", []func(*fixture){enqueueAged(0), patchAccount(wire.AccountPatch{Quota: new(int64(110))})}, "quota", wire.Warn, "90%", "--quota SIZE"},
		{"full", []func(*fixture){enqueueAged(0), patchAccount(wire.AccountPatch{Quota: new(int64(100))})}, "quota", wire.Bad, "quota is full", "new mail is rejected"},
		{"held", []func(*fixture){func(fx *fixture) { fx.admin.HoldQueue(fx.ctx(), "account/jansen", wire.QueueHold{Reason: "moving"}) }}, "hold", wire.Bad, "moving", "queue release account/jansen"},
		{"a message held individually", []func(*fixture){enqueueAged(0), enqueueAged(0), holdMessages(1)}, "hold", wire.Warn, "1 of 2 messages", "--state hold"},
		{"all messages held individually", []func(*fixture){enqueueAged(0), enqueueAged(0), holdMessages(2)}, "hold", wire.Bad, "every message", "queue release --account jansen"},
		{"suspended", []func(*fixture){func(fx *fixture) { fx.admin.Suspend(fx.ctx(), wire.Suspension{Scope: "all", Reason: "works"}) }}, "hold", wire.Bad, "works", "delivery resume all"},
		{"old mail", []func(*fixture){enqueueAged(5 * time.Hour)}, "queue", wire.Warn, "the oldest for 5 h", ""},
		{"waiting for a fast retry", []func(*fixture){enqueueAged(time.Hour), failAttempts(7)}, "next-attempt", wire.OK, "(fast retry after a login, delivery or deferral)", ""},
		{"waiting for the timer", []func(*fixture){enqueueAged(time.Hour), failAttempts(9)}, "next-attempt", wire.OK, "(retry timer)", ""},
		{"an active session", []func(*fixture){enqueueAged(0), claimOnOtherNode}, "next-attempt", wire.OK, "session on node n2 has been running", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fx := newHealthyFixture(t)
				for _, f := range c.change {
					f(fx)
					time.Sleep(time.Millisecond) // orders the changes in time
				}
				e := fx.explain()
				got := findCheck(t, e, c.check)
				if got.Verdict != c.verdict || !strings.Contains(got.Found, c.found) || !strings.Contains(got.Advice, c.advice) {
					t.Fatalf("%+v", got)
				}
				if wire.Worse(e.Verdict, c.verdict) != e.Verdict {
					t.Fatalf("the whole is %s and this check %s", e.Verdict, c.verdict)
				}
				if e.Verdict == wire.Bad && e.Summary == "" {
					t.Fatal("no summary")
				}
				fx.wantCustomerText(c.check, c.verdict)
			})
		})
	}
}

var diskFull = mail.Reply{Code: 452, Status: mail.Status{4, 3, 1}, Text: "disk full"}

// Bounced mail is no longer queued and will not be retried.
func TestExplainDoesNotReportBouncedMailAsQueued(t *testing.T) {
	for _, c := range []struct {
		reply mail.Reply
		en    string
	}{{diskFull, "The rest are still queued, and we will retry"}, {mail.Reply{Code: 550, Status: mail.Status{5, 1, 1}, Text: "no such user"}, "permanently rejected some mail"}} {
		fx := newHealthyFixture(t)
		enqueueAged(time.Hour)(fx)
		attemptWithReply(c.reply)(fx)
		e, err := fx.admin.ExplainTo(fx.ctx(), "jansen", "en", true, true)
		noError(t, err)
		if customerText := findCheck(t, e, "last-attempt").Says; !strings.Contains(customerText, c.en) {
			t.Errorf("after %s the customer gets: %s", c.reply, customerText)
		}
		fx.wantCustomerText("last-attempt", wire.Warn)
	}
}

func TestExplainPutsDeliveryProblemsFirstWhenMailIsQueued(t *testing.T) {
	fx := newHealthyFixture(t)
	delete(fx.net.mx, "jansen.example")
	delete(fx.net.banners, "192.0.2.10:25")
	if e := fx.explain(); !strings.Contains(e.Summary, "no MX record") {
		t.Error("nothing waits:", e.Summary)
	}
	fx.enqueue("account/jansen", "a@b.example", "x@jansen.example", 100, 0)
	if e := fx.explain(); !strings.Contains(e.Summary, "is unreachable") {
		t.Error("mail waits:", e.Summary)
	}
}

func TestExplainCanSkipDNSAndProbes(t *testing.T) {
	fx := newHealthyFixture(t)
	fx.net.mx = nil
	e, err := fx.admin.Explain(fx.ctx(), "jansen", false, false)
	if err != nil || findCheck(t, e, "port25").Verdict != wire.Skipped || findCheck(t, e, "domains").Verdict != wire.Skipped || len(fx.net.dialled) != 0 {
		t.Fatal(e, err, fx.net.dialled)
	}
}

func TestAProbeLeavesFromTheSourceOfPushes(t *testing.T) {
	fx := newHealthyFixture(t)
	fx.sources = []netip.Addr{netip.MustParseAddr("2001:db8::1"), netip.MustParseAddr("198.51.100.7")}
	fx.explain()
	if got := fmt.Sprint(fx.net.dialled); got != "[198.51.100.7 192.0.2.10:25]" {
		t.Fatal(got)
	}
}

func TestADomainIsChecked(t *testing.T) {
	fx := newHealthyFixture(t)
	fx.net.addrs["mail.jansen.example"] = []netip.Addr{netip.MustParseAddr("192.0.2.10")}
	if _, err := fx.admin.SetDomain(fx.ctx(), "jansen.example", wire.DomainPatch{Route: new("mail.jansen.example:2525")}); err != nil {
		t.Fatal(err)
	}
	d, err := fx.admin.CheckDomain(fx.ctx(), "Jansen.Example")
	if err != nil || d.Verdict != wire.OK || d.Route != "mail.jansen.example:2525" || fmt.Sprint(d.MX) != "[10 mx1.provider.example]" ||
		!strings.Contains(d.Checks[1].Found, "192.0.2.10:2525 (fixed address of account jansen)") {
		t.Fatalf("%+v %v", d, err)
	}
	_, err = fx.admin.CheckDomain(fx.ctx(), "nowhere.example")
	wantKind(t, err, mail.NotFound, "nowhere.example")
}

// denyRelay records that the customer's server refuses all mail with "Relay access denied".
func denyRelay(fx *fixture) {
	if err := fx.apply(func(txn *spool.Txn) error {
		return spool.SetProblem{Queue: "account/jansen", Rejection: &spool.Rejection{Category: uint8(replyclass.RelayDenied), Remote: "192.0.2.10:25",
			Reply: mail.Reply{Code: 554, Status: mail.Status{5, 7, 1}, Text: "Relay access denied"}}}.Apply(txn)
	}); err != nil {
		fx.t.Fatal(err)
	}
}

// rejectAllUsers records that the customer's server rejects every recipient as unknown.
func rejectAllUsers(fx *fixture) {
	if err := fx.apply(func(txn *spool.Txn) error {
		return spool.SetProblem{Queue: "account/jansen", Rejection: &spool.Rejection{Category: uint8(replyclass.AllMail), Remote: "192.0.2.10:25",
			Reply: mail.Reply{Code: 550, Status: mail.Status{5, 1, 1}, Text: "User unknown in local recipient table"}}}.Apply(txn)
	}); err != nil {
		fx.t.Fatal(err)
	}
}

// rejectMessage queues a message and records that the customer's server rejected its recipient.
func rejectMessage(fx *fixture) { rejectMessageFrom(fx, "a@b.example") }

func rejectNotice(fx *fixture) { rejectMessageFrom(fx, "") }

func rejectMessageFrom(fx *fixture, from string) {
	fx.enqueue("account/jansen", from, "typo@jansen.example", 100, time.Hour)
	if err := fx.apply(func(txn *spool.Txn) error {
		if _, err := (spool.Claim{Queue: "account/jansen", Node: "n1", Session: 7, Until: txn.Now.Add(time.Minute), Cause: spool.CauseTimer}).Apply(txn); err != nil {
			return err
		}
		var err error
		for msg := range (spool.Reader{R: txn.Tx}).Messages("account/jansen", 0, &err) {
			if msg.To[0].Address == "typo@jansen.example" {
				_, err = spool.SettleWithTrash{Queue: "account/jansen", Session: 7, Results: []spool.Result{{ID: msg.ID, To: []spool.RecipientResult{
					{Address: "typo@jansen.example", Status: spool.Failed, Reply: mail.Reply{Code: 550, Text: "no such user"}}}}}}.Apply(txn)
				break
			}
		}
		return err
	}); err != nil {
		fx.t.Fatal(err)
	}
}

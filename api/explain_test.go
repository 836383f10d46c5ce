package api

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
	"bsmtpd/test/tier"
)

// well is a town where nothing stands in the way of jansen's mail.
func well(t *testing.T) *town {
	w := newTown(t)
	w.account("jansen", "192.0.2.10")
	w.out.mx["jansen.example"] = []*net.MX{{Host: "mx1.provider.example.", Pref: 10}}
	w.out.banners["192.0.2.10:25"] = "220 mail.jansen.example ESMTP"
	if _, err := w.admin.SendLogin(w.ctx(), wire.LoginEvent{Login: "jansen", Address: "192.0.2.10"}); err != nil {
		t.Fatal(err)
	}
	return w
}

func (w *town) explain() wire.Explain {
	w.t.Helper()
	e, err := w.admin.Explain(w.ctx(), "jansen", true, true)
	if err != nil {
		w.t.Fatal(err)
	}
	return e
}

func check(t *testing.T, e wire.Explain, name string) wire.Check {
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
	w := well(t)
	e := w.explain()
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
	if c := check(t, e, "open-relay"); c.Found != "no open case, and no passed open relay test on record" || c.Verdict != wire.Skipped {
		t.Fatal(c)
	}
	_, err := w.admin.Explain(w.ctx(), "nobody", true, true)
	wantKind(t, err, mail.NotFound, "nobody")
}

func TestWhatStandsInTheWayIsExplained(t *testing.T) {
	tier.LongUnderRace(t)
	for _, c := range []struct {
		name    string
		change  []func(*town)
		check   string
		verdict wire.Verdict
		found   string
		advice  string
	}{
		{"the account is inactive", []func(*town){patched(wire.AccountPatch{Inactive: ptr("not paid")})}, "account", wire.Bad, "not paid", "account set jansen"},
		{"the server refuses everybody's mail", []func(*town){func(w *town) { w.refuses = mail.Fail(mail.LowSpace, "short of space") }}, "intake", wire.Bad, "not accepting new mail: short of space", "all customers"},
		{"no MX", []func(*town){func(w *town) { delete(w.out.mx, "jansen.example") }}, "domains", wire.Bad, "has no MX record", "must point to mx1.provider.example"},
		{"MX elsewhere", []func(*town){mxIs("mail.other.example")}, "domains", wire.Bad, "10 mail.other.example", "the primary MX is another server"},
		{"the domain has moved away", []func(*town){mxIs("mail.other.example")}, "domains", wire.Bad, "10 mail.other.example", `"bsmtpd domain remove jansen.example". Until then, mail from other customers`},
		{"MX partly elsewhere", []func(*town){mxIs("MX1.provider.example", "backup.other.example")}, "domains", wire.Warn, "20 backup.other.example", "bypass this server"},
		{"nothing to push to", []func(*town){patched(wire.AccountPatch{Addresses: &[]string{}})}, "route", wire.Bad, "no route or fixed IP address", "--route HOST"},
		{"a route that does not exist", []func(*town){patched(wire.AccountPatch{Route: ptr("mail.nowhere.example")})}, "route", wire.Bad, "host not found", "correct the route"},
		{"port 25 refuses", []func(*town){func(w *town) { delete(w.out.banners, "192.0.2.10:25") }}, "port25", wire.Bad, "connection refused", "nothing is listening on port 25"},
		{"port 25 hangs", []func(*town){hangs}, "port25", wire.Bad, "received no banner", "a firewall drops traffic to port 25"},
		{"the server refuses", []func(*town){bannerIs("554 no service")}, "port25", wire.Bad, "554 no service", "the server's reply"},
		{"a PIX", []func(*town){bannerIs("220 *********0*2******")}, "banner", wire.Warn, "PIX firewall", "no fixup protocol smtp"},
		{"offline", []func(*town){func(w *town) { w.clock = time.Minute }, func(w *town) {
			w.admin.SendLogin(w.ctx(), wire.LoginEvent{Login: "jansen", Event: "stop"})
			w.clock = 0
		}}, "presence", wire.Warn, "has been offline for", "delivered when the customer comes online"},
		{"a lost Stop", []func(*town){loggedIn("192.0.2.10", "s1"), func(w *town) {
			w.limits.SessionLifetime = 48 * time.Hour
			w.ahead = 49 * time.Hour
		}}, "presence", wire.Warn, "timed out without an accounting Stop", "Interim-Update packets"},
		{"a damaged row of presence", []func(*town){loggedIn("192.0.2.10", "s1"), func(w *town) {
			batch := w.store.Begin()
			if err := errors.Join(batch.Set([]byte("P/jansen"), []byte{0xff}), batch.Commit()); err != nil {
				panic(err)
			}
		}}, "presence", wire.Warn, "its record is damaged", "does not prevent delivery"},
		{"a second session", []func(*town){loggedIn("192.0.2.10", "s1"), loggedIn("192.0.2.10", "s2")}, "double-login", wire.Warn, "duplicate login", "used on two connections"},
		{"a wrong address", []func(*town){loggedIn("198.51.100.1", "s1")}, "double-login", wire.Warn, "duplicate login", "not the account's"},
		{"the last attempt failed", []func(*town){queuedFor(time.Hour), func(w *town) { w.attempt("account/jansen", "no route to host", 30*time.Minute) }}, "last-attempt", wire.Bad, "no route to host", "see the server and port 25 checks"},
		{"three attempts failed", []func(*town){queuedFor(time.Hour), failedTimes(3)}, "last-attempt", wire.Bad, "failed (3 consecutive failures): no route", "see the server and port 25 checks"},
		{"a new attempt after one that failed", []func(*town){queuedFor(time.Hour), failedTimes(1), claimedByAnother}, "last-attempt", wire.Warn, " s ago (retry timer); previous attempt: failed: no route", "when the session has ended"},
		{"a new attempt after many that failed", []func(*town){queuedFor(time.Hour), failedTimes(3), claimedByAnother}, "last-attempt", wire.Bad, "previous attempt: failed (3 consecutive failures)", "when the session has ended"},
		{"a new attempt after one that was answered and brought nothing", []func(*town){queuedFor(time.Hour), answered(diskFull), claimedByAnother}, "last-attempt", wire.Warn, "previous attempt: completed with a reply for every message: 452 4.3.1 disk full", "when the session has ended"},
		{"a first attempt", []func(*town){queuedFor(time.Hour), claimedByAnother}, "last-attempt", wire.OK, "in progress", ""},
		{"a server that takes nothing", []func(*town){queuedFor(time.Hour), blamed}, "server", wire.Bad, "has refused all mail: 554 5.7.1 Relay access denied", "account route jansen HOST"},
		{"a server that takes nothing for one domain", []func(*town){func(w *town) { w.ahead = time.Hour }, queuedFor(time.Hour), answered(mail.Reply{Code: 454, Status: mail.Status{4, 7, 1}, Text: "Relay access denied"})}, "server", wire.Bad,
			"does not accept mail for jansen.example (queued for 60 min): 454 4.7.1 Relay access denied", "add the domain; the mail stays queued"},
		{"a new server without users", []func(*town){queuedFor(time.Hour), deserted}, "server", wire.Bad, "has refused all mail: 550 5.1.1 User unknown", "must create the users"},
		{"a route that was changed since", []func(*town){queuedFor(time.Hour), blamed, patched(wire.AccountPatch{Route: ptr("192.0.2.10")})}, "server", wire.Warn, "before the account was last changed", "queue retry --account jansen"},
		{"mail went back", []func(*town){queuedFor(time.Hour), refusedOne}, "returned", wire.Warn, "1 message bounced", "queue requeue --account jansen --state returned"},
		{"his server refuses letters of ours", []func(*town){queuedFor(time.Hour), refusedLetter}, "returned", wire.Warn, "rejected 1 message with a null sender", "notifications in their spam filter"},
		{"debounced", []func(*town){queuedFor(0), loggedIn("192.0.2.10", "s1"), loggedIn("192.0.2.10", "s1b")}, "debounce", wire.Warn, "1 login debounced since a login triggered delivery", "queue retry --account jansen"},
		{"nearly full", []func(*town){queuedFor(0), patched(wire.AccountPatch{Quota: ptr(int64(110))})}, "quota", wire.Warn, "91%", "--quota SIZE"},
		{"full", []func(*town){queuedFor(0), patched(wire.AccountPatch{Quota: ptr(int64(100))})}, "quota", wire.Bad, "quota is full", "new mail is rejected"},
		{"held", []func(*town){func(w *town) { w.admin.HoldQueue(w.ctx(), "account/jansen", wire.QueueHold{Reason: "moving"}) }}, "hold", wire.Bad, "moving", "queue release account/jansen"},
		{"a message held by itself", []func(*town){queuedFor(0), queuedFor(0), heldAlone(1)}, "hold", wire.Warn, "1 of 2 messages", "--state hold"},
		{"all messages held by themselves", []func(*town){queuedFor(0), queuedFor(0), heldAlone(2)}, "hold", wire.Bad, "every message", "queue release --account jansen"},
		{"suspended", []func(*town){func(w *town) { w.admin.Suspend(w.ctx(), wire.Suspension{Scope: "all", Reason: "works"}) }}, "hold", wire.Bad, "works", "delivery resume all"},
		{"old mail", []func(*town){queuedFor(5 * time.Hour)}, "queue", wire.Warn, "the oldest for 5 h", ""},
		{"waiting for the timer", []func(*town){queuedFor(time.Hour), func(w *town) { w.attempt("account/jansen", "x", time.Minute) }}, "next-attempt", wire.OK, "in 1", ""},
		{"a session at work", []func(*town){queuedFor(0), claimedByAnother}, "next-attempt", wire.OK, "session on node n2 has been running", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			w := well(t)
			for _, f := range c.change {
				f(w)
			}
			e := w.explain()
			got := check(t, e, c.check)
			if got.Verdict != c.verdict || !strings.Contains(got.Found, c.found) || !strings.Contains(got.Advice, c.advice) {
				t.Fatalf("%+v", got)
			}
			if wire.Worse(e.Verdict, c.verdict) != e.Verdict {
				t.Fatalf("the whole is %s and this check %s", e.Verdict, c.verdict)
			}
			if e.Verdict == wire.Bad && e.Summary == "" {
				t.Fatal("no summary")
			}
			w.toldToHim(c.check, c.verdict)
		})
	}
}

var diskFull = mail.Reply{Code: 452, Status: mail.Status{4, 3, 1}, Text: "disk full"}

// What went back to its sender is not kept, and nobody tries it again.
func TestNobodyHearsThatWeKeepWhatWasReturned(t *testing.T) {
	for _, c := range []struct {
		reply mail.Reply
		en    string
	}{{diskFull, "The rest are still queued, and we will retry"}, {mail.Reply{Code: 550, Status: mail.Status{5, 1, 1}, Text: "no such user"}, "permanently rejected some mail"}} {
		w := well(t)
		queuedFor(time.Hour)(w)
		answered(c.reply)(w)
		e, err := w.admin.ExplainTo(w.ctx(), "jansen", "en", true, true)
		run(t, err)
		if says := check(t, e, "last-attempt").Says; !strings.Contains(says, c.en) {
			t.Errorf("after %s he hears: %s", c.reply, says)
		}
		w.toldToHim("last-attempt", wire.Warn)
	}
}

func TestOfMailThatWaitsTheWayOutIsBlamedFirst(t *testing.T) {
	w := well(t)
	delete(w.out.mx, "jansen.example")
	delete(w.out.banners, "192.0.2.10:25")
	if e := w.explain(); !strings.Contains(e.Summary, "no MX record") {
		t.Error("nothing waits:", e.Summary)
	}
	w.mail("account/jansen", "a@b.example", "x@jansen.example", 100, 0)
	if e := w.explain(); !strings.Contains(e.Summary, "is unreachable") {
		t.Error("mail waits:", e.Summary)
	}
}

func TestAnExplanationAsksNobodyWhenToldNotTo(t *testing.T) {
	w := well(t)
	w.out.mx = nil
	e, err := w.admin.Explain(w.ctx(), "jansen", false, false)
	if err != nil || check(t, e, "port25").Verdict != wire.Skipped || check(t, e, "domains").Verdict != wire.Skipped || len(w.out.dialled) != 0 {
		t.Fatal(e, err, w.out.dialled)
	}
}

func TestAProbeLeavesFromTheSourceOfPushes(t *testing.T) {
	w := well(t)
	w.sources = []netip.Addr{netip.MustParseAddr("2001:db8::1"), netip.MustParseAddr("198.51.100.7")}
	w.explain()
	if got := fmt.Sprint(w.out.dialled); got != "[198.51.100.7 192.0.2.10:25]" {
		t.Fatal(got)
	}
}

func TestADomainIsChecked(t *testing.T) {
	w := well(t)
	w.out.addrs["mail.jansen.example"] = []netip.Addr{netip.MustParseAddr("192.0.2.10")}
	if _, err := w.admin.SetDomain(w.ctx(), "jansen.example", wire.DomainPatch{Route: ptr("mail.jansen.example:2525")}); err != nil {
		t.Fatal(err)
	}
	d, err := w.admin.CheckDomain(w.ctx(), "Jansen.Example")
	if err != nil || d.Verdict != wire.OK || d.Route != "mail.jansen.example:2525" || fmt.Sprint(d.MX) != "[10 mx1.provider.example]" ||
		!strings.Contains(d.Checks[1].Found, "192.0.2.10:2525 (fixed address of account jansen)") {
		t.Fatalf("%+v %v", d, err)
	}
	_, err = w.admin.CheckDomain(w.ctx(), "nowhere.example")
	wantKind(t, err, mail.NotFound, "nowhere.example")
}

// blamed is a push whose server refused everything.
func blamed(w *town) {
	if err := w.apply(func(m *spool.Txn) error {
		return spool.SetProblem{Queue: "account/jansen", Rejection: &spool.Rejection{Category: uint8(replyclass.RelayDenied), Remote: "192.0.2.10:25",
			Reply: mail.Reply{Code: 554, Status: mail.Status{5, 7, 1}, Text: "Relay access denied"}}}.Apply(m)
	}); err != nil {
		w.t.Fatal(err)
	}
}

// deserted is a push to a server that knows nobody.
func deserted(w *town) {
	if err := w.apply(func(m *spool.Txn) error {
		return spool.SetProblem{Queue: "account/jansen", Rejection: &spool.Rejection{Category: uint8(replyclass.AllMail), Remote: "192.0.2.10:25",
			Reply: mail.Reply{Code: 550, Status: mail.Status{5, 1, 1}, Text: "User unknown in local recipient table"}}}.Apply(m)
	}); err != nil {
		w.t.Fatal(err)
	}
}

// refusedOne is a push whose server does not know one of two recipients.
func refusedOne(w *town) { refusedOf(w, "a@b.example") }

func refusedLetter(w *town) { refusedOf(w, "") }

func refusedOf(w *town, from string) {
	w.mail("account/jansen", from, "typo@jansen.example", 100, time.Hour)
	if err := w.apply(func(m *spool.Txn) error {
		if _, err := (spool.Claim{Queue: "account/jansen", Node: "n1", Session: 7, Until: m.Now.Add(time.Minute), Cause: spool.CauseTimer}).Apply(m); err != nil {
			return err
		}
		var err error
		for msg := range (spool.Reader{R: m.Tx}).Messages("account/jansen", 0, &err) {
			if msg.To[0].Address == "typo@jansen.example" {
				_, err = spool.SettleWithTrash{Queue: "account/jansen", Session: 7, Results: []spool.Result{{ID: msg.ID, To: []spool.RecipientResult{
					{Address: "typo@jansen.example", Status: spool.Failed, Reply: mail.Reply{Code: 550, Text: "no such user"}}}}}}.Apply(m)
				break
			}
		}
		return err
	}); err != nil {
		w.t.Fatal(err)
	}
}

package api

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

var routeChanged = regexp.MustCompile(`^at [^,]+, \S+ changed the route `)

// An operator mistypes a route. The explanation must not advise the customer to start their server. It shows who
// changed the route, where mail was last delivered, and the command that reverts the change.
func TestAWrongNewRouteIsNotTheCustomersFault(t *testing.T) {
	fx := newHealthyFixture(t)
	fx.enqueue("account/jansen", "a@b.example", "x@jansen.example", 100, 0)
	noError(t, fx.apply(func(txn *spool.Txn) error { // an earlier successful delivery
		if _, err := (spool.Claim{Queue: "account/jansen", Node: "n1", Session: 7, Until: txn.Now.Add(time.Minute), Cause: spool.CauseTimer}).Apply(txn); err != nil {
			return err
		}
		_, err := spool.Finish{Queue: "account/jansen", Session: 7, Outcome: spool.OutcomeDone, Began: txn.Now, Sent: 1, Cause: spool.CauseTimer}.Apply(txn)
		return err
	}))
	fx.commandOffset, fx.clockOffset = 0, time.Minute
	patchAccount(wire.AccountPatch{Route: new("192.0.2.99")})(fx)
	fx.clockOffset += time.Minute
	patchAccount(wire.AccountPatch{Route: new("192.0.2.98")})(fx) // a second wrong route
	e := fx.explain()
	c := findCheck(t, e, "route")
	if c.Verdict != wire.Bad || !routeChanged.MatchString(e.Summary) || !strings.Contains(c.Found, " admin.sock changed the route from 192.0.2.10:25 to 192.0.2.98:25") ||
		!strings.Contains(c.Found, "the last successful delivery was to 192.0.2.10:25 at ") || !strings.HasSuffix(c.Advice, `bsmtpd account route jansen ""`) {
		t.Errorf("%s\n%+v", e.Summary, c)
	}
	fx.wantCustomerText("route", wire.Bad)
	for _, locale := range []string{"en", "nl"} {
		customerView, err := fx.admin.ExplainTo(fx.ctx(), "jansen", locale, true, true)
		noError(t, err)
		for _, c := range customerView.Checks {
			if strings.Contains(c.Says+c.Do, "not running") || strings.Contains(c.Says+c.Do, "staat uit") {
				t.Errorf("%s: the customer is blamed: %+v", locale, c)
			}
		}
	}
	fx.net.banners["192.0.2.98:25"] = "220 mail.jansen.example ESMTP"
	if c := findCheck(t, fx.explain(), "route"); c.Verdict != wire.Warn || !strings.Contains(c.Found, "no mail has been sent over the new route yet") || !strings.HasSuffix(c.Advice, "bsmtpd account route jansen 192.0.2.98 --dry-run") {
		t.Errorf("something answers at the new route: %+v", c)
	}
	fx.wantCustomerText("route", wire.Warn)
	delete(fx.net.banners, "192.0.2.98:25")
	fx.clockOffset += time.Minute
	patchAccount(wire.AccountPatch{Route: new("")})(fx)
	delete(fx.net.banners, "192.0.2.10:25")
	if c := findCheck(t, fx.explain(), "route"); c.Verdict != wire.OK {
		t.Errorf("the old route is back, and the server really down: %+v", c)
	}
}

// A mistyped route points to an unrelated Postfix server, which defers mail for unknown domains. A running attempt
// must not hide that.
func TestAServerThatDoesNotHaveTheDomainIsNamed(t *testing.T) {
	fx := newHealthyFixture(t)
	fx.clockOffset = time.Minute
	patchAccount(wire.AccountPatch{Route: new("192.0.2.99")})(fx)
	fx.net.banners["192.0.2.99:25"] = "220 mail.else.example ESMTP Postfix"
	enqueueAged(0)(fx)
	fx.clockOffset += 15 * time.Minute
	denied := mail.Reply{Code: 454, Status: mail.Status{4, 7, 1}, Text: "<x@jansen.example>: Relay access denied"}
	attemptWithReply(denied)(fx)
	noError(t, fx.apply(func(txn *spool.Txn) error {
		return spool.SetProblem{Queue: "account/jansen", Rejection: &spool.Rejection{Category: uint8(replyclass.RelayDenied), Remote: "192.0.2.99:25", Reply: denied}}.Apply(txn)
	}))
	for _, again := range []bool{false, true} {
		if again {
			claimOnOtherNode(fx)
		}
		e := fx.explain()
		if e.Verdict != wire.Bad || !routeChanged.MatchString(e.Summary) || !strings.Contains(e.Summary, "the new server does not accept mail for jansen.example: 454 4.7.1") {
			t.Errorf("running %v: %s", again, e.Summary)
		}
		for locale, want := range map[string]string{"en": "The server at your new address does not accept mail for jansen.example", "nl": "De server op uw nieuwe adres accepteert geen e-mail voor jansen.example"} {
			customerView, err := fx.admin.ExplainTo(fx.ctx(), "jansen", locale, true, true)
			noError(t, err)
			if !strings.Contains(customerView.Says, want) {
				t.Errorf("running %v: the customer gets %q", again, customerView.Says)
			}
		}
		fx.wantCustomerText("server", wire.Bad)
	}
}

// A dial-up customer is offline most of the day. That is reported first, and the closed port is not an error.
func TestBeingOfflineIsNormalWhereTheyDialUp(t *testing.T) {
	fx := newHealthyFixture(t)
	fx.enqueue("account/jansen", "a@b.example", "x@jansen.example", 100, 50*time.Hour)
	fx.failAttempt("account/jansen", "connection refused", 30*time.Minute)
	delete(fx.net.banners, "192.0.2.10:25")
	startLoginSession("192.0.2.10", "s1")(fx)
	if e := fx.explain(); findCheck(t, e, "port25").Verdict != wire.Bad {
		t.Errorf("the customer is online, and their server does not answer: %+v", e.Checks)
	}
	if _, err := fx.admin.SendLogin(fx.ctx(), wire.LoginEvent{Login: "jansen", Event: "stop", Address: "192.0.2.10", NAS: "nas1", Session: "s1"}); err != nil {
		t.Fatal(err)
	}
	e := fx.explain()
	if e.Verdict != wire.Warn || e.Checks[1].Name != "presence" || !strings.HasPrefix(e.Summary, "the customer has been offline for ") || !strings.Contains(e.Summary, "1 message queued for 2 days") {
		t.Errorf("%s: %s\n%+v", e.Verdict, e.Summary, e.Checks)
	}
	fx.wantCustomerText("presence", wire.Warn)
}

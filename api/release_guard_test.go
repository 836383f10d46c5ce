package api

import (
	"io"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// customerClient returns a client whose token is restricted to an account.
func (fx *fixture) customerClient(login string) *client.Client {
	fx.t.Helper()
	fx.must(nil, fx.setTokens(login+" admin "+digest(login)+" "+login))
	c, err := client.URL(fx.apiNet, fx.tcp.URL, login)
	fx.must(nil, err)
	fx.t.Cleanup(c.Close)
	return c
}

func quarantineSummary(reason policy.Category) policy.Summary {
	return policy.Summary{Verdict: policy.Quarantine, Node: "n1", Category: reason, Reason: "setup.exe is a Windows program [windows-programs]"}
}

// A customer may release quarantined mail, unless it has a virus or release is disabled. The provider may release
// anything.
func TestACustomerReleasesMailButNoVirusAndNotWhereItIsOff(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	fx.must(fx.admin.AddDomain(fx.ctx(), wire.Domain{Name: "strict.example", Login: "jansen"}))
	fx.must(fx.admin.SetDomainFilter(fx.ctx(), "strict.example", wire.Filters{"release": "nee"}))
	jansen := fx.customerClient("jansen")
	forged := policy.Summary{} // the only summary header is the sender's forgery
	for _, c := range []struct {
		name     string
		sum      policy.Summary
		to       []mail.Address
		wantText string // empty if the customer may release the message
	}{
		{"a file", quarantineSummary(policy.CategoryFile), []mail.Address{"x@jansen.example"}, ""},
		{"spam", quarantineSummary(policy.CategorySpam), []mail.Address{"x@jansen.example"}, ""},
		{"for a domain that has gone", quarantineSummary(policy.CategoryUnscanned), []mail.Address{"x@former.example"}, ""},
		{"a virus", quarantineSummary(policy.CategoryVirus), []mail.Address{"x@jansen.example"}, "virus"},
		{"what a newer build has found", quarantineSummary("worm"), []mail.Address{"x@jansen.example"}, "ask your provider"},
		{"a field in the text alone", forged, []mail.Address{"x@jansen.example"}, "ask your provider"},
		{"a domain where it is off", quarantineSummary(policy.CategoryFile), []mail.Address{"x@strict.example"}, "only your provider can release"},
		{"two domains, one of them strict", quarantineSummary(policy.CategoryFile), []mail.Address{"x@jansen.example", "x@strict.example"}, "only your provider can release"},
	} {
		id := fx.quarantine("jansen", c.sum, c.to...)
		rows, err := jansen.Quarantined(fx.ctx(), id)
		if err != nil || len(rows) != 1 || (rows[0].Barred == "") != (c.wantText == "") || !strings.Contains(rows[0].Barred, c.wantText) {
			t.Errorf("%s: the customer sees %+v, %v", c.name, rows, err)
		}
		if rows, err := fx.admin.Quarantined(fx.ctx(), id); err != nil || rows[0].Barred != "" {
			t.Errorf("%s: the operator sees %+v, %v", c.name, rows, err)
		}
		var errs string
		p, err := jansen.ActOnQuarantine(fx.ctx(), wire.Action{Action: "release", IDs: []string{id}, Learn: true}, func(p wire.Progress) { errs += strings.Join(p.Errors, "") })
		if err != nil || (p.Done == 1) != (c.wantText == "") || p.Done+p.Barred != 1 || p.Failed != 0 || !strings.Contains(errs, c.wantText) {
			t.Errorf("%s: %+v, %q, %v", c.name, p, errs, err)
		}
	}
	if n := len(fx.filter.samples); n != 1 {
		t.Errorf("got %d training samples, want one from the released spam", n)
	}

	// A bulk release skips the barred messages, and a dry run reports the same counts.
	fx.quarantine("jansen", quarantineSummary(policy.CategoryFile), "x@jansen.example")
	for _, dry := range []bool{true, false} {
		p, err := jansen.ActOnQuarantine(fx.ctx(), wire.Action{Action: "release", All: true, DryRun: dry}, nil)
		if err != nil || p.Seen != 6 || p.Done != 1 || p.Barred != 5 || p.Failed != 0 {
			t.Errorf("dry run %v: %+v, %v", dry, p, err)
		}
	}
	if p, err := jansen.ActOnQuarantine(fx.ctx(), wire.Action{Action: "remove", All: true, DryRun: true}, nil); err != nil || p.Done != 5 {
		t.Errorf("remove all as the customer: %+v, %v", p, err)
	}
	if p, err := fx.admin.ActOnQuarantine(fx.ctx(), wire.Action{Action: "release", All: true}, nil); err != nil || p.Done != 5 || p.Barred != 0 {
		t.Errorf("release all as the operator: %+v, %v", p, err)
	}
}

// API clients send back all settings that they read. That must work, but must not change settings reserved for the
// provider.
func TestACustomerCannotEnableRelease(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	jansen := fx.customerClient("jansen")
	_, err := jansen.SetDomainFilter(fx.ctx(), "jansen.example", wire.Filters{"release": "ja", "windows-programs": "strict"})
	noError(t, err)
	fx.must(fx.admin.SetAccountFilter(fx.ctx(), "jansen", wire.Filters{"release": "off"}))
	f, err := jansen.SetDomainFilter(fx.ctx(), "jansen.example", wire.Filters{"release": "off", "spam": "reject"})
	if err != nil || effectiveSetting(f, "release") != "off of account" || effectiveSetting(f, "windows-programs") != "strict of domain" || effectiveSetting(f, "spam") != "reject of domain" {
		t.Errorf("%+v, %v", f, err)
	}
	for _, v := range []string{"on", ""} {
		_, err = jansen.SetAccountFilter(fx.ctx(), "jansen", wire.Filters{"release": v, "spam": "accept"})
		wantKind(t, err, mail.Denied, "can only be changed by your provider")
	}
	if a, _ := fx.admin.Account(fx.ctx(), "jansen"); len(a.Filter) != 1 {
		t.Errorf("what was refused has changed %v", a.Filter)
	}
}

func TestOnlyTheProviderCanSetOrRemoveALock(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	jansen := fx.customerClient("jansen")
	set := func(c *client.Client, value string) error {
		_, err := c.SetAccountFilter(fx.ctx(), "jansen", wire.Filters{"shared-votes": value})
		return err
	}
	noError(t, set(jansen, "on"))
	wantKind(t, set(jansen, "forbidden"), mail.Denied, "by your provider")
	noError(t, set(fx.admin, "forbidden"))
	for _, value := range []string{"on", "off", ""} {
		wantKind(t, set(jansen, value), mail.Denied, "by your provider")
	}
	noError(t, set(fx.admin, ""))
	noError(t, set(jansen, "on"))
}

// Downloading a message would be equivalent to releasing it.
func TestACustomerCannotDownloadUnreleasableMail(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	jansen := fx.customerClient("jansen")
	for reason, want := range map[policy.Category]bool{policy.CategoryFile: true, policy.CategoryVirus: false} {
		id := fx.quarantine("jansen", quarantineSummary(reason), "x@jansen.example")
		noError(t, jansen.Body(fx.ctx(), io.Discard, id, true))
		if err := jansen.Body(fx.ctx(), io.Discard, id, false); want {
			noError(t, err)
		} else {
			wantKind(t, err, mail.Denied, "a scanner found a virus")
		}
		noError(t, fx.admin.Body(fx.ctx(), io.Discard, id, false))
	}
}

// If the customer could hold the message, or remove and requeue it, they could then release it.
func TestACustomerEndsNoHoldOfARule(t *testing.T) {
	fx := newFixture(t)
	fx.addAccount("jansen")
	id := fx.enqueueBody("account/jansen", "Subject: invoice\r\n\r\n")
	number, _ := mail.ParseID(id)
	fx.must(fx.Act(fx.ctx(), spool.Act{Action: spool.ActHold, By: "rule 7", Items: []spool.Item{{Queue: "account/jansen", ID: number}}}))
	jansen := fx.customerClient("jansen")
	for _, action := range []string{"release", "hold", "remove", "bounce"} {
		if p, _ := jansen.Act(fx.ctx(), wire.Action{Action: action, IDs: []string{id}}, nil); p.Done != 0 || p.Barred != 1 {
			t.Errorf("%s: %+v", action, p)
		}
	}
	wantKind(t, jansen.Body(fx.ctx(), io.Discard, id, false), mail.Denied, "rule 7")
	gone := fx.enqueueBody("account/jansen", "Subject: another\r\n\r\n")
	number, _ = mail.ParseID(gone)
	fx.must(fx.Act(fx.ctx(), spool.Act{Action: spool.ActHold, By: "rule 7", Items: []spool.Item{{Queue: "account/jansen", ID: number}}}))
	fx.must(fx.admin.Act(fx.ctx(), wire.Action{Action: "remove", IDs: []string{gone}}, nil))
	for _, action := range []string{"requeue", "purge"} {
		if p, err := jansen.Act(fx.ctx(), wire.Action{Action: action, IDs: []string{gone}}, nil); p.Done != 0 || p.Barred != 1 {
			t.Errorf("%s of what the provider has removed: %+v, %v", action, p, err)
		}
	}
	for _, rule := range []uint64{8, 7} {
		if p, err := fx.admin.Act(fx.ctx(), wire.Action{Action: "release", Filter: &wire.Filter{Rule: rule}}, nil); err != nil || (p.Done == 1) != (rule == 7) {
			t.Errorf("what rule %d holds: %+v, %v", rule, p, err)
		}
	}
}

package api

import (
	"io"
	"strings"
	"testing"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// customer is a client with the token of an account.
func (w *town) customer(login string) *client.Client {
	w.t.Helper()
	w.must(nil, w.tokens(login+" admin "+digest(login)+" "+login))
	c, err := client.URL(host.System().Net, w.tcp.URL, login)
	w.must(nil, err)
	w.t.Cleanup(c.Close)
	return c
}

func kept(apart policy.Category) policy.Summary {
	return policy.Summary{Verdict: policy.Quarantine, Node: "n1", Category: apart, Reason: "setup.exe is a Windows program [windows-programs]"}
}

// A customer lets through what he is kept from, but for two things; his provider anything.
func TestACustomerReleasesMailButNoVirusAndNotWhereItIsOff(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	w.must(w.admin.AddDomain(w.ctx(), wire.Domain{Name: "strict.example", Login: "jansen"}))
	w.must(w.admin.SetDomainFilter(w.ctx(), "strict.example", wire.Filters{"release": "nee"}))
	jansen := w.customer("jansen")
	forged := policy.Summary{} // of which only the text has a field
	for _, c := range []struct {
		name  string
		sum   policy.Summary
		to    []mail.Address
		words string // empty: he may
	}{
		{"a file", kept(policy.CategoryFile), []mail.Address{"x@jansen.example"}, ""},
		{"spam", kept(policy.CategorySpam), []mail.Address{"x@jansen.example"}, ""},
		{"for a domain that has gone", kept(policy.CategoryUnscanned), []mail.Address{"x@former.example"}, ""},
		{"a virus", kept(policy.CategoryVirus), []mail.Address{"x@jansen.example"}, "virus"},
		{"what a newer build has found", kept("worm"), []mail.Address{"x@jansen.example"}, "ask your provider"},
		{"a field in the text alone", forged, []mail.Address{"x@jansen.example"}, "ask your provider"},
		{"a domain where it is off", kept(policy.CategoryFile), []mail.Address{"x@strict.example"}, "only your provider can release"},
		{"two domains, one of them strict", kept(policy.CategoryFile), []mail.Address{"x@jansen.example", "x@strict.example"}, "only your provider can release"},
	} {
		id := w.keep("jansen", c.sum, c.to...)
		rows, err := jansen.Quarantined(w.ctx(), id)
		if err != nil || len(rows) != 1 || (rows[0].Barred == "") != (c.words == "") || !strings.Contains(rows[0].Barred, c.words) {
			t.Errorf("%s: he is shown %+v, %v", c.name, rows, err)
		}
		if rows, err := w.admin.Quarantined(w.ctx(), id); err != nil || rows[0].Barred != "" {
			t.Errorf("%s: his provider is shown %+v, %v", c.name, rows, err)
		}
		var said string
		p, err := jansen.ActOnQuarantine(w.ctx(), wire.Action{Action: "release", IDs: []string{id}, Learn: true}, func(p wire.Progress) { said += strings.Join(p.Errors, "") })
		if err != nil || (p.Done == 1) != (c.words == "") || p.Done+p.Barred != 1 || p.Failed != 0 || !strings.Contains(said, c.words) {
			t.Errorf("%s: %+v, %q, %v", c.name, p, said, err)
		}
	}
	if n := len(w.filter.lessons); n != 3 {
		t.Errorf("%d lessons were taught from 3 messages that he has released", n)
	}

	// By a filter the others go; a dry run counts alike.
	w.keep("jansen", kept(policy.CategoryFile), "x@jansen.example")
	for _, dry := range []bool{true, false} {
		p, err := jansen.ActOnQuarantine(w.ctx(), wire.Action{Action: "release", All: true, DryRun: dry}, nil)
		if err != nil || p.Seen != 6 || p.Done != 1 || p.Barred != 5 || p.Failed != 0 {
			t.Errorf("dry run %v: %+v, %v", dry, p, err)
		}
	}
	if p, err := jansen.ActOnQuarantine(w.ctx(), wire.Action{Action: "remove", All: true, DryRun: true}, nil); err != nil || p.Done != 5 {
		t.Errorf("he may remove all: %+v, %v", p, err)
	}
	if p, err := w.admin.ActOnQuarantine(w.ctx(), wire.Action{Action: "release", All: true}, nil); err != nil || p.Done != 5 || p.Barred != 0 {
		t.Errorf("his provider releases all: %+v, %v", p, err)
	}
}

// Programs send back all that they were told; what is the provider's to choose stays as it is.
func TestACustomerCannotAllowHimselfToRelease(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	jansen := w.customer("jansen")
	_, err := jansen.SetDomainFilter(w.ctx(), "jansen.example", wire.Filters{"release": "ja", "windows-programs": "strict"})
	run(t, err)
	w.must(w.admin.SetAccountFilter(w.ctx(), "jansen", wire.Filters{"release": "off"}))
	f, err := jansen.SetDomainFilter(w.ctx(), "jansen.example", wire.Filters{"release": "off", "spam": "reject"})
	if err != nil || chosen(f, "release") != "off of account" || chosen(f, "windows-programs") != "strict of domain" || chosen(f, "spam") != "reject of domain" {
		t.Errorf("%+v, %v", f, err)
	}
	for _, v := range []string{"on", ""} {
		_, err = jansen.SetAccountFilter(w.ctx(), "jansen", wire.Filters{"release": v, "spam": "accept"})
		wantKind(t, err, mail.Denied, "can only be changed by your provider")
	}
	if a, _ := w.admin.Account(w.ctx(), "jansen"); len(a.Filter) != 1 {
		t.Errorf("what was refused has changed %v", a.Filter)
	}
}

// The text of a message is all that a release would give him.
func TestACustomerDoesNotGetTheTextOfWhatHeMayNotRelease(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	jansen := w.customer("jansen")
	for apart, want := range map[policy.Category]bool{policy.CategoryFile: true, policy.CategoryVirus: false} {
		id := w.keep("jansen", kept(apart), "x@jansen.example")
		run(t, jansen.Body(w.ctx(), io.Discard, id, true))
		if err := jansen.Body(w.ctx(), io.Discard, id, false); want {
			run(t, err)
		} else {
			wantKind(t, err, mail.Denied, "a scanner found a virus")
		}
		run(t, w.admin.Body(w.ctx(), io.Discard, id, false))
	}
}

// Held by himself, or removed and brought back, it would be his to release.
func TestACustomerEndsNoHoldOfARule(t *testing.T) {
	w := newTown(t)
	w.account("jansen")
	id := w.postText("account/jansen", "Subject: invoice\r\n\r\n")
	number, _ := mail.ParseID(id)
	w.must(w.Act(w.ctx(), spool.Act{Action: spool.ActHold, By: "rule 7", Items: []spool.Item{{Queue: "account/jansen", ID: number}}}))
	jansen := w.customer("jansen")
	for _, action := range []string{"release", "hold", "remove", "bounce"} {
		if p, _ := jansen.Act(w.ctx(), wire.Action{Action: action, IDs: []string{id}}, nil); p.Done != 0 || p.Barred != 1 {
			t.Errorf("%s: %+v", action, p)
		}
	}
	wantKind(t, jansen.Body(w.ctx(), io.Discard, id, false), mail.Denied, "rule 7")
	gone := w.postText("account/jansen", "Subject: another\r\n\r\n")
	number, _ = mail.ParseID(gone)
	w.must(w.Act(w.ctx(), spool.Act{Action: spool.ActHold, By: "rule 7", Items: []spool.Item{{Queue: "account/jansen", ID: number}}}))
	w.must(w.admin.Act(w.ctx(), wire.Action{Action: "remove", IDs: []string{gone}}, nil))
	for _, action := range []string{"requeue", "purge"} {
		if p, err := jansen.Act(w.ctx(), wire.Action{Action: action, IDs: []string{gone}}, nil); p.Done != 0 || p.Barred != 1 {
			t.Errorf("%s of what the provider has removed: %+v, %v", action, p, err)
		}
	}
	for _, rule := range []uint64{8, 7} {
		if p, err := w.admin.Act(w.ctx(), wire.Action{Action: "release", Filter: &wire.Filter{Rule: rule}}, nil); err != nil || (p.Done == 1) != (rule == 7) {
			t.Errorf("what rule %d holds: %+v, %v", rule, p, err)
		}
	}
}

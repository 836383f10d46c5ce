package api

import (
	"net"
	"os"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// toldToHim fails unless the customer hears of a finding in his language, in whole sentences and without
// a command of ours, and what he can do where it is bad.
func (w *town) toldToHim(name string, verdict wire.Verdict) {
	w.t.Helper()
	for _, locale := range []string{"en", "nl"} {
		e, err := w.admin.ExplainTo(w.ctx(), "jansen", locale, true, true)
		if err != nil {
			w.t.Fatal(err)
		}
		all := e.Checks
		for _, d := range e.Domains {
			all = append(all, d.Checks...)
		}
		for _, c := range append(all, wire.Check{Name: "summary", Says: e.Says}) {
			text := c.Says + " " + c.Do
			if c.Says == "" || strings.Contains(text, "{") || strings.Contains(text, "bsmtpd") {
				w.t.Errorf("%s: %+v", locale, c)
			}
			if c.Name == name && c.Verdict == verdict {
				w.t.Logf("%s\n   → %s\n   » %s", c.Says, c.Do, c.Said)
				catalog, err := os.ReadFile("diagnose/explain_" + locale + ".txt")
				if err != nil {
					w.t.Fatal(err)
				}
				if strings.Contains(string(catalog), "\nskip: "+c.Says+"\n") {
					w.t.Errorf("%s %s has no sentence of its own", name, verdict)
				}
				if verdict == wire.Bad && c.Do == "" {
					w.t.Errorf("%s: he does not hear what to do", name)
				}
			}
		}
	}
}

// At the address of a dial-up customer who is gone, anybody may refuse: his line does not "work".
func TestWhoIsOfflineIsNotToldThatHisLineWorks(t *testing.T) {
	w := well(t)
	delete(w.out.banners, "192.0.2.10:25")
	said := func(event string) string {
		if _, err := w.admin.SendLogin(w.ctx(), wire.LoginEvent{Login: "jansen", Event: event, Address: "192.0.2.10", NAS: "nas1", Session: "s1"}); err != nil {
			t.Fatal(err)
		}
		e, err := w.admin.ExplainTo(w.ctx(), "jansen", "en", true, true)
		if err != nil {
			t.Fatal(err)
		}
		return check(t, e, "port25").Says
	}
	if says := said("start"); !strings.Contains(says, "Your internet connection is working") {
		t.Error(says)
	}
	if says := said("stop"); strings.Contains(says, "Your internet connection is working") {
		t.Error(says)
	}
}

// Mail for domains without MX records goes past nobody: it goes nowhere.
func TestDomainsWithoutRecordsAreNotSaidToBeElsewhere(t *testing.T) {
	w := well(t)
	for _, name := range []string{"one.example", "two.example"} {
		_, err := w.admin.AddDomain(w.ctx(), wire.Domain{Name: mail.Domain(name), Login: "jansen"})
		run(t, err)
	}
	says := func() string {
		t.Helper()
		e, err := w.admin.ExplainTo(w.ctx(), "jansen", "en", true, true)
		run(t, err)
		return check(t, e, "domains").Says
	}
	if got := says(); !strings.HasPrefix(got, "Several of your domains have no MX record") {
		t.Error(got)
	}
	w.out.mx["one.example"] = []*net.MX{{Host: "mx.else.example.", Pref: 10}}
	if got := says(); !strings.HasPrefix(got, "Some or all mail for several of your domains bypasses our servers") {
		t.Error(got)
	}
}

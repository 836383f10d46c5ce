package dnswatch

import (
	"fmt"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnsrecords"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
)

// faults are those of jansen.example at this moment, a line for each.
func (w *world) faults(change func(*directory.Domain)) string {
	dir := directory.Reader{R: w.db}
	acct, _ := dir.Account("jansen")
	d, _ := dir.Domain("jansen.example")
	if change != nil {
		change(d)
	}
	look, err := w.w.Look(w.t.Context(), acct, d)
	if err != nil {
		w.t.Fatal(err)
	}
	var out []string
	for _, f := range look {
		if f.Verdict != findings.OK {
			out = append(out, fmt.Sprintf("%s: %s > %s", f.Verdict, strings.Join(f.Found, ", "), strings.Join(f.Expected, ", ")))
		}
	}
	return strings.Join(out, "\n")
}

func TestWhichMXRecordsAreRight(t *testing.T) {
	const one, two = "10 mx1.provider.example", "20 mx2.provider.example"
	const ours = one + ", " + two
	story(t, func(w *world) {
		w.customers("jansen")
		w.publish("post.jansen.example A", "203.0.113.1")
		for live, want := range map[string]string{
			"20 MX2.Provider.Example., " + one:                 "",
			"5 mx1.provider.example., 5 mx2.provider.example.": "",
			ours + ", 21 backup.example.":                      "",
			ours + ", 20 backup.example.":                      "mx-rival: " + one + ", 20 backup.example, " + two + " > " + ours,
			"5 old.example., " + ours + ", 50 backup.example.": "mx-rival: 5 old.example, " + ours + ", 50 backup.example > " + ours + ", 50 backup.example",
			"0 ., " + ours:            "mx-rival: 0 ., " + ours + " > " + ours,
			two:                       "mx-few: " + two + " > " + ours,
			"10 post.jansen.example.": "mx-alias: 10 post.jansen.example > " + ours,
			"1 a.other.example., 50 b.other.example.": "mx-elsewhere: 1 a.other.example, 50 b.other.example > " + ours,
			"10 mx1.provider.example.jansen.example.": "mx-dot: 10 mx1.provider.example.jansen.example > " + ours,
			"10 192.0.2.21.": "mx-address: 10 192.0.2.21 > " + ours,
			one + ", 20 mx2.provider.example.jansen.example.": "mx-dot: " + one + ", 20 mx2.provider.example.jansen.example > " + ours,
			"1 a.other.example., 15 post.jansen.example.":     "mx-rival: 1 a.other.example, 15 post.jansen.example > " + ours,
			"10 post.jansen.example., 50 b.other.example.":    "mx-alias: 10 post.jansen.example, 50 b.other.example > " + ours,
			"0 .":  "mx-null: 0 . > " + ours,
			"":     "mx-none:  > " + ours,
			"gone": "gone:  > " + ours,
		} {
			w.publish("jansen.example MX", strings.FieldsFunc(strings.ReplaceAll(live, ", ", ","), func(r rune) bool { return r == ',' })...)
			if got := w.faults(nil); got != want {
				t.Errorf("%s:\n%s, not\n%s", live, got, want)
			}
		}
	})
}

func TestOnlyAHostThatIsTheCustomersServerLeadsPastTheFilter(t *testing.T) {
	story(t, func(w *world) {
		w.customers("jansen")
		w.publish("mail.jansen.example A", "198.51.100.80") // his web host
		w.publish("mx.jansen.example A", "203.0.113.1")     // we
		if got := w.faults(nil); got != "" {
			t.Error(got)
		}
		w.publish("mx.jansen.example A", "192.0.2.10")
		if got := w.faults(nil); got != "host-bypass: 192.0.2.10 > " {
			t.Error(got)
		}
		w.publish("office.jansen.example A", "198.51.100.80")
		if got := w.faults(func(d *directory.Domain) { d.Route.Host = "office.jansen.example" }); got != "host-bypass: 198.51.100.80 > " {
			t.Error("with a route by name:", got)
		}
		if got := w.faults(func(d *directory.Domain) { d.Kind = directory.KindBox }); got != "" {
			t.Error("a box has no server:", got)
		}
	})
}

func TestTheSPFRecordOfADomainThatSends(t *testing.T) {
	const us = "v=spf1 ip4:203.0.113.25 ip4:203.0.113.26"
	story(t, func(w *world) {
		w.customers("jansen")
		if got := w.faults(nil); got != "" {
			t.Error("before it has sent:", got)
		}
		w.sends("jansen")
		w.publish("lame.example TXT", "silent")
		for live, want := range map[string]string{
			"other text":                       "spf-none:  > " + us + " ~all",
			"v=spf1 ip4:203.0.113.0/24 -all":   "",
			"v=spf1 ip4:203.0.113.25 -all":     "spf-closed: v=spf1 ip4:203.0.113.25 -all > v=spf1 ip4:203.0.113.26 ip4:203.0.113.25 -all",
			us + " -all|v=spf1 -all":           "spf-broken: v=spf1 -all, " + us + " -all > " + us + " ~all",
			"v=spf1 include:lame.example -all": "unanswered:  > ",
		} {
			w.publish("jansen.example TXT", strings.Split(live, "|")...)
			if got := w.faults(nil); got != want {
				t.Errorf("%s:\n%s, not\n%s", live, got, want)
			}
		}
	})
}

func TestTheRecordOfAKeyIsWatchedOnceItSigns(t *testing.T) {
	secret, err := dnsrecords.NewRSA()
	if err != nil {
		t.Fatal(err)
	}
	text, _ := dnsrecords.Key(secret)
	story(t, func(w *world) {
		w.customers("jansen")
		var selector string
		w.must(func(tx kv.Tx) (err error) {
			selector, err = relay.PutDKIM{Login: "jansen", Domain: "jansen.example", RSA: secret, By: "op"}.Apply(tx, now())
			return err
		})
		if got := w.faults(nil); got != "" {
			t.Error("while it waits:", got)
		}
		w.must(func(tx kv.Tx) error {
			_, err := relay.ChangeDKIM{Login: "jansen", Domain: "jansen.example", Selector: selector, Forced: true, By: "op"}.Apply(tx, now(), day)
			return err
		})
		long := "v=DKIM1; p=" + strings.Repeat("A", 5000)
		for live, want := range map[string]string{"gone": "dkim-none:  > " + text, text: "", long: "dkim-other: " + long[:maxText] + "… > " + text} {
			w.publish(selector+"._domainkey.jansen.example TXT", live)
			if got := w.faults(nil); got != want {
				t.Errorf("%s, not\n%s", got, want)
			}
		}
	})
}

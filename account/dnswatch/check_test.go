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

// faults checks jansen.example and returns one line for each finding that is not OK.
func (fx *fixture) faults(change func(*directory.Domain)) string {
	dir := directory.Reader{R: fx.db}
	acct, _ := dir.Account("jansen")
	d, _ := dir.Domain("jansen.example")
	if change != nil {
		change(d)
	}
	results, err := fx.watcher.CheckDomain(fx.t.Context(), acct, d)
	if err != nil {
		fx.t.Fatal(err)
	}
	var out []string
	for _, f := range results {
		if f.Verdict != findings.OK {
			out = append(out, fmt.Sprintf("%s: %s > %s", f.Verdict, strings.Join(f.Found, ", "), strings.Join(f.Expected, ", ")))
		}
	}
	return strings.Join(out, "\n")
}

func TestWhichMXRecordsAreRight(t *testing.T) {
	const mx1, mx2 = "10 mx1.provider.example", "20 mx2.provider.example"
	const providerMX = mx1 + ", " + mx2
	runScenario(t, func(fx *fixture) {
		fx.addCustomers("jansen")
		fx.publish("post.jansen.example A", "203.0.113.1")
		for live, want := range map[string]string{
			"20 MX2.Provider.Example., " + mx1:                       "",
			"5 mx1.provider.example., 5 mx2.provider.example.":       "",
			providerMX + ", 21 backup.example.":                      "",
			providerMX + ", 20 backup.example.":                      "mx-rival: " + mx1 + ", 20 backup.example, " + mx2 + " > " + providerMX,
			"5 old.example., " + providerMX + ", 50 backup.example.": "mx-rival: 5 old.example, " + providerMX + ", 50 backup.example > " + providerMX + ", 50 backup.example",
			"0 ., " + providerMX:                                     "mx-rival: 0 ., " + providerMX + " > " + providerMX,
			mx2:                                                      "mx-few: " + mx2 + " > " + providerMX,
			"10 post.jansen.example.":                                "mx-alias: 10 post.jansen.example > " + providerMX,
			"1 a.other.example., 50 b.other.example.":                "mx-elsewhere: 1 a.other.example, 50 b.other.example > " + providerMX,
			"10 mx1.provider.example.jansen.example.":                "mx-dot: 10 mx1.provider.example.jansen.example > " + providerMX,
			"10 192.0.2.21.":                                         "mx-address: 10 192.0.2.21 > " + providerMX,
			mx1 + ", 20 mx2.provider.example.jansen.example.":        "mx-dot: " + mx1 + ", 20 mx2.provider.example.jansen.example > " + providerMX,
			"1 a.other.example., 15 post.jansen.example.":            "mx-rival: 1 a.other.example, 15 post.jansen.example > " + providerMX,
			"10 post.jansen.example., 50 b.other.example.":           "mx-alias: 10 post.jansen.example, 50 b.other.example > " + providerMX,
			"0 .":  "mx-null: 0 . > " + providerMX,
			"":     "mx-none:  > " + providerMX,
			"gone": "gone:  > " + providerMX,
		} {
			fx.publish("jansen.example MX", strings.FieldsFunc(strings.ReplaceAll(live, ", ", ","), func(r rune) bool { return r == ',' })...)
			if got := fx.faults(nil); got != want {
				t.Errorf("%s:\n%s, not\n%s", live, got, want)
			}
		}
	})
}

func TestTheMXRecordsOfABackupMXDomain(t *testing.T) {
	const primary, mx1, mx2 = "10 mail.jansen.example", "20 mx1.provider.example", "30 mx2.provider.example"
	const all = primary + ", " + mx1 + ", " + mx2
	runScenario(t, func(fx *fixture) {
		fx.addCustomers("jansen")
		fx.publish("mail.jansen.example A", "192.0.2.10") // the customer's server
		fx.publish("post.jansen.example A", "203.0.113.1")
		for live, want := range map[string]string{
			all:                                      "",
			mx1 + ", " + mx2:                         "",
			primary:                                  "mx-elsewhere: " + primary + " > " + all,
			primary + ", " + mx1:                     "mx-few: " + primary + ", " + mx1 + " > " + all,
			primary + ", 20 post.jansen.example":     "mx-alias: " + primary + ", 20 post.jansen.example > " + all,
			primary + ", " + mx1 + ".jansen.example": "mx-dot: " + primary + ", " + mx1 + ".jansen.example > " + all,
			"":                                       "mx-none:  > 110 mx1.provider.example, 120 mx2.provider.example",
		} {
			fx.publish("jansen.example MX", strings.FieldsFunc(strings.ReplaceAll(live, ", ", ","), func(r rune) bool { return r == ',' })...)
			if got := fx.faults(func(d *directory.Domain) { d.BackupMX = true }); got != want {
				t.Errorf("%s:\n%s, not\n%s", live, got, want)
			}
		}
	})
}

func TestOnlyAHostThatIsTheCustomersServerLeadsPastTheFilter(t *testing.T) {
	runScenario(t, func(fx *fixture) {
		fx.addCustomers("jansen")
		fx.publish("mail.jansen.example A", "198.51.100.80") // the customer's web host
		fx.publish("mx.jansen.example A", "203.0.113.1")     // the provider's MX host
		if got := fx.faults(nil); got != "" {
			t.Error(got)
		}
		fx.publish("mx.jansen.example A", "192.0.2.10")
		if got := fx.faults(nil); got != "host-bypass: 192.0.2.10 > " {
			t.Error(got)
		}
		fx.publish("office.jansen.example A", "198.51.100.80")
		if got := fx.faults(func(d *directory.Domain) { d.Route.Host = "office.jansen.example" }); got != "host-bypass: 198.51.100.80 > " {
			t.Error("with a route by name:", got)
		}
		if got := fx.faults(func(d *directory.Domain) { d.Kind = directory.KindMailbox }); got != "" {
			t.Error("a mailbox domain needs no server, but has faults:", got)
		}
	})
}

func TestTheSPFRecordOfADomainThatSends(t *testing.T) {
	const providerSPF = "v=spf1 ip4:203.0.113.25 ip4:203.0.113.26"
	runScenario(t, func(fx *fixture) {
		fx.addCustomers("jansen")
		if got := fx.faults(nil); got != "" {
			t.Error("before it has sent:", got)
		}
		fx.recordSentMail("jansen")
		fx.publish("lame.example TXT", "silent")
		for live, want := range map[string]string{
			"other text":                       "spf-none:  > " + providerSPF + " ~all",
			"v=spf1 ip4:203.0.113.0/24 -all":   "",
			"v=spf1 ip4:203.0.113.25 -all":     "spf-closed: v=spf1 ip4:203.0.113.25 -all > v=spf1 ip4:203.0.113.26 ip4:203.0.113.25 -all",
			providerSPF + " -all|v=spf1 -all":  "spf-broken: v=spf1 -all, " + providerSPF + " -all > " + providerSPF + " ~all",
			"v=spf1 include:lame.example -all": "unanswered:  > ",
		} {
			fx.publish("jansen.example TXT", strings.Split(live, "|")...)
			if got := fx.faults(nil); got != want {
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
	text, _ := dnsrecords.DKIMRecordText(secret)
	runScenario(t, func(fx *fixture) {
		fx.addCustomers("jansen")
		var selector string
		fx.mustApply(func(tx kv.Tx) (err error) {
			selector, err = relay.PutDKIM{Login: "jansen", Domain: "jansen.example", RSA: secret, By: "op"}.Apply(tx, now())
			return err
		})
		if got := fx.faults(nil); got != "" {
			t.Error("while it waits:", got)
		}
		fx.mustApply(func(tx kv.Tx) error {
			_, err := relay.ChangeDKIM{Login: "jansen", Domain: "jansen.example", Selector: selector, Forced: true, By: "op"}.Apply(tx, now(), day)
			return err
		})
		long := "v=DKIM1; p=" + strings.Repeat("A", 5000)
		for live, want := range map[string]string{"gone": "dkim-none:  > " + text, text: "", long: "dkim-other: " + long[:maxRecordBytes] + "… > " + text} {
			fx.publish(selector+"._domainkey.jansen.example TXT", live)
			if got := fx.faults(nil); got != want {
				t.Errorf("%s, not\n%s", got, want)
			}
		}
	})
}

func TestFindingsShowUnprintableBytesAsEscapes(t *testing.T) {
	got := truncateRecords([]string{"v=spf1\tmx \"a\"\u00a0-all\r\n\xff"})
	if want := `v=spf1\009mx "a"\194\160-all\013\010\255`; len(got) != 1 || got[0] != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

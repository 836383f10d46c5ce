package outbound_test

import (
	"context"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/filter/outbound"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Only whose mail has left in this month is looked at: others may send theirs by another way.
func TestWhoSendsHearsThatHisRecordIsWrong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newSignWorld(t)
		w.deps.Sources = func() []netip.Addr { return []netip.Addr{netip.MustParseAddr("203.0.113.1")} }
		w.open()
		for _, login := range []mail.Login{"jansen", "piet", "quiet"} {
			domain := mail.Domain(login) + ".example"
			w.apply(func(tx kv.Tx) error {
				_, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: login}}}, By: "op"}.Apply(tx, w.now())
				return err
			})
			w.apply(func(tx kv.Tx) error {
				_, err := directory.PutDomains{Items: []directory.PutDomain{{Domain: directory.Domain{Name: domain, Login: login}}}, By: "op"}.Apply(tx, w.now())
				return err
			})
			if login != "quiet" {
				w.apply(func(tx kv.Tx) error {
					_, err := (&relay.Submission{Client: relay.Client{Login: login}, AccountDomain: domain, Recipients: 1}).Charge(tx, w.now(), 100)
					return err
				})
			}
			w.dns.txt[string(domain)] = []string{"v=spf1 mx -all"}
			w.dns.mx[string(domain)] = []string{"mx." + string(domain) + "."}
			w.dns.a["mx."+string(domain)] = []string{"192.0.2.1"}
		}
		w.dns.txt["piet.example"] = []string{"v=spf1 ip4:203.0.113.0/24 -all"}
		var told []string
		began := time.Now()
		records := w.desk.NewRecords(outbound.RecordsDeps{Relay: relay.Reader{R: w.db}, Directory: directory.Reader{R: w.db}, Now: w.now, Log: w.deps.Log,
			Watched: func() bool { return time.Since(began) < 24*time.Hour },
			Note: func(_ context.Context, login mail.Login, domain mail.Domain, says string) error {
				if time.Since(began) < 24*time.Hour {
					t.Errorf("while dnswatch writes the letters, %s is told %q", login, says)
				}
				told = append(told, string(login)+": "+says)
				w.apply(func(tx kv.Tx) error {
					_, err := relay.RecordSPFStatus{Login: login, Domain: domain, Failing: says != ""}.Apply(tx, w.now())
					return err
				})
				return nil
			}})
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { records.Run(ctx); close(done) }()
		time.Sleep(4*24*time.Hour - time.Hour)
		synctest.Wait()
		if len(told) != 1 || !strings.HasPrefix(told[0], "jansen: the SPF record of jansen.example does not authorize this server; publish this TXT record: v=spf1 ") {
			t.Errorf("told is %q", told)
		}
		w.dns.set(func() { w.dns.txt["jansen.example"] = w.dns.txt["piet.example"] })
		time.Sleep(2 * 24 * time.Hour)
		synctest.Wait()
		if len(told) != 2 || told[1] != "jansen: " {
			t.Errorf("after the repair told is %q", told)
		}
		stop()
		<-done
	})
}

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

// Only domains that have sent mail this month are checked, because the others may send through another server.
func TestSendingCustomerIsNotifiedOfBadSPF(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fx := newFixture(t)
		fx.deps.SourceIPs = func() []netip.Addr { return []netip.Addr{netip.MustParseAddr("203.0.113.1")} }
		fx.start()
		for _, login := range []mail.Login{"jansen", "piet", "quiet"} {
			domain := mail.Domain(login) + ".example"
			fx.apply(func(tx kv.Tx) error {
				_, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: login}}}, By: "op"}.Apply(tx, fx.now())
				return err
			})
			fx.apply(func(tx kv.Tx) error {
				_, err := directory.PutDomains{Items: []directory.PutDomain{{Domain: directory.Domain{Name: domain, Login: login}}}, By: "op"}.Apply(tx, fx.now())
				return err
			})
			if login != "quiet" {
				fx.apply(func(tx kv.Tx) error {
					_, err := (&relay.Submission{Client: relay.Client{Login: login}, AccountDomain: domain, Recipients: 1}).Charge(tx, fx.now(), 100)
					return err
				})
			}
			fx.dns.txt[string(domain)] = []string{"v=spf1 mx -all"}
			fx.dns.mx[string(domain)] = []string{"mx." + string(domain) + "."}
			fx.dns.a["mx."+string(domain)] = []string{"192.0.2.1"}
		}
		fx.dns.txt["piet.example"] = []string{"v=spf1 ip4:203.0.113.0/24 -all"}
		var notices []string
		start := time.Now()
		monitor := fx.checker.NewSPFMonitor(outbound.SPFMonitorDeps{Relay: relay.Reader{R: fx.db}, Directory: directory.Reader{R: fx.db}, Now: fx.now, Log: fx.deps.Log,
			DNSWatchEnabled: func() bool { return time.Since(start) < 24*time.Hour },
			RecordStatus: func(_ context.Context, login mail.Login, domain mail.Domain, advice string) error {
				if time.Since(start) < 24*time.Hour {
					t.Errorf("status recorded for %s while dnswatch is enabled: %q", login, advice)
				}
				notices = append(notices, string(login)+": "+advice)
				fx.apply(func(tx kv.Tx) error {
					_, err := relay.RecordSPFStatus{Login: login, Domain: domain, Failing: advice != ""}.Apply(tx, fx.now())
					return err
				})
				return nil
			}})
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan struct{})
		go func() { monitor.Run(ctx); close(done) }()
		time.Sleep(4*24*time.Hour - time.Hour)
		synctest.Wait()
		if len(notices) != 1 || !strings.HasPrefix(notices[0], "jansen: the SPF record of jansen.example does not authorize this server; publish this TXT record: v=spf1 ") {
			t.Errorf("notices = %q", notices)
		}
		fx.dns.update(func() { fx.dns.txt["jansen.example"] = fx.dns.txt["piet.example"] })
		time.Sleep(2 * 24 * time.Hour)
		synctest.Wait()
		if len(notices) != 2 || notices[1] != "jansen: " {
			t.Errorf("notices after the repair = %q", notices)
		}
		stop()
		<-done
	})
}

package node

import (
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/node/config"
	"bsmtpd/spool"
)

func TestDMARCReportsYieldToOtherMail(t *testing.T) {
	const sessions = 2
	h := host.System()
	conf, err := config.Load(config.Options{FS: h.FS, DataDir: t.TempDir(), Flags: map[string]string{"smtpd.listen": "127.0.0.1:0", "relay.listen": "127.0.0.1:0",
		"api.address": "", "login.radius.listen": ""}})
	if err != nil {
		t.Fatal(err)
	}
	conf.Delivery.Sessions = sessions
	h.DNS = forbiddenDNS{t}
	n, err := New(Options{Config: conf, Host: h, Log: slog.New(slog.DiscardHandler), Version: "test", Init: true})
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := errors.Join(n.closeListeners(), n.cluster.Close()); err != nil {
			t.Error(err)
		}
	}()
	want := func(err error, text string) {
		t.Helper()
		if (err == nil) != (text == "") || err != nil && !strings.Contains(err.Error(), text) {
			t.Fatalf("got error %v, want %q", err, text)
		}
	}
	send := func(domain int) error {
		to := mail.Address(fmt.Sprintf("d@shop%d.example", domain))
		_, err := n.reportQueue().sendDMARCReport(t.Context(), "reports@provider.example", to, []byte("Subject: report\r\n\r\n"))
		return err
	}
	want(n.cluster.WaitReady(t.Context()), "")

	for range maxReportBacklog {
		want(send(0), "")
	}
	want(send(0), "already waiting for shop0.example")

	for i := 1; i < maxDomainsPerSession*sessions; i++ {
		want(n.admitDMARCReports(), "")
		want(send(i), "")
	}
	want(n.admitDMARCReports(), "waiting for 20 remote domains")

	_, err = n.cluster.Claim(t.Context(), spool.Claim{Queue: spool.OutboundQueue("shop0.example"), Node: conf.Node.Name, TTL: time.Hour, Cause: spool.CauseTimer})
	want(err, "")
	want(n.admitDMARCReports(), "1 of 2 delivery sessions")
}

package filter_test

import (
	"io"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/node/config"
)

// scanOutbound returns the filter's result for an outbound message from jansen.
func (fx *fixture) scanOutbound(msg string) policy.OutboundResult {
	fx.t.Helper()
	raw := "Received: from pc by us; now\r\n" + msg
	sender := policy.Client{Addr: netip.MustParseAddrPort("192.0.2.10:0"), Helo: "pc", From: "info@jansen.example"}
	out, err := fx.filter.ScanOutbound(fx.t.Context(), sender, "jansen", []mail.Address{"anna@else.example", "bob@else.example"},
		policy.Message{Open: func() io.Reader { return strings.NewReader(raw) }, Size: int64(len(raw)), OwnHeaders: 1})
	if err != nil {
		fx.t.Fatal(err)
	}
	return out
}

func TestOutboundMailIsScanned(t *testing.T) {
	runFixture(t, func(c *config.Config) { enableRspamd(c); c.Filter.Clamd.Address = "clamd:3310" }, func(fx *fixture) {
		fx.net.handle("rspamd:11333", fakeRspamd(nil))
		fx.net.handle("clamd:3310", fakeClamd(func(msg string) string {
			if strings.Contains(msg, "evil") {
				return "stream: Test.Evil FOUND"
			}
			return "stream: OK"
		}))
		for _, c := range []struct {
			msg     string
			verdict policy.Verdict
			virus   string
		}{
			{messageWithScore("0"), policy.Accept, ""},
			{messageWithScore("14.9"), policy.Tag, ""}, // suspicious, but still sent
			{messageWithScore("15"), policy.Reject, ""},
			{messageWithScore("15") + "evil\r\n", policy.Reject, "Test.Evil"},
		} {
			if got := fx.scanOutbound(c.msg); got.Verdict != c.verdict || got.Virus != c.virus {
				t.Errorf("%+v, and it should be %s %s, for\n%s", got, c.verdict, c.virus, c.msg)
			}
		}
		// Mail is deferred while a required scanner is down, and UnavailableScanner allows deferring it before
		// DATA.
		if name := fx.filter.UnavailableScanner(); name != "" {
			t.Errorf("mail waits for %s", name)
		}
		fx.net.handle("clamd:3310", func(c net.Conn) { c.Close() })
		if got := fx.scanOutbound(messageWithScore("0")); got.Verdict != policy.Defer {
			t.Errorf("without the scanner: %+v", got)
		}
		time.Sleep(time.Minute)
		if name := fx.filter.UnavailableScanner(); name != "clamd" {
			t.Errorf("mail waits for %q", name)
		}
	})
}

// The classifier is meant for inbound mail, where a high score often reflects only an unfamiliar sender.
func TestClassifierAloneDoesNotRejectOutboundMail(t *testing.T) {
	runFixture(t, nil, func(fx *fixture) {
		spam := "Subject: VIAGRA CHEAP!!! WIN $$$ NOW\r\n\r\nBuy cheap viagra pills online now, click here http://pills.example, lottery winner casino bonus!!!\r\n"
		if got := fx.scanOutbound(spam); got.Verdict != policy.Tag || got.Spam == nil {
			t.Errorf("%+v", got)
		}
	})
}

func TestABounceIsNoOutboundSpam(t *testing.T) {
	runFixture(t, nil, func(fx *fixture) {
		const text = "Buy cheap viagra pills online now, click here http://pills.example, lottery winner casino bonus!!!\r\n"
		const subject = "Subject: VIAGRA CHEAP!!! WIN $$$ NOW\r\n"
		const bounce = "Content-Type: multipart/report; boundary=b\r\n\r\n--b\r\n\r\n" + text +
			"--b\r\nContent-Type: message/delivery-status\r\n\r\nAction: failed\r\n--b--\r\n"
		for raw, isSpam := range map[string]bool{subject + "Auto-Submitted: auto-generated\r\n\r\n" + text: true, subject + bounce: false} {
			msg := policy.Message{Open: func() io.Reader { return strings.NewReader(raw) }, Size: int64(len(raw))}
			got, err := fx.filter.ScanOutbound(t.Context(), policy.Client{From: mail.Null}, "jansen", []mail.Address{"anna@else.example"}, msg)
			if err != nil || got.Verdict != policy.Tag || (got.Spam != nil) != isSpam {
				t.Errorf("%q: %+v, %v", raw, got, err)
			}
		}
	})
}

// A scanner that treats a customer as unauthenticated penalizes their dynamic or mobile IP address, and would
// reject their mail.
func TestScannersReceiveAuthenticatedUser(t *testing.T) {
	runFixture(t, enableRspamd, func(fx *fixture) {
		var user []string
		fx.net.handle("rspamd:11333", fakeRspamd(func(r *http.Request) { user = append(user, r.Header.Get("User")) }))
		fx.addCustomer("jansen", true)
		fx.scanOutbound(sampleMessage)
		fx.sendExpect(externalIP, anna, sampleMessage, []string{"info@jansen.example"}, "250")
		if want := []string{"jansen", ""}; !slices.Equal(user, want) {
			t.Errorf("the scanner received users %q, want %q", user, want)
		}
	})
}

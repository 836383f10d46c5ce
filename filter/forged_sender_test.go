package filter_test

import (
	"errors"
	"io"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// formerClientIP is a customer's server for the filter, but not for the SMTP server, as if release 1.2.0 had accepted its mail.
const formerClientIP = "203.0.113.99"

func withSPFRecords(t *testing.T, test func(*fixture)) {
	runCustomFixture(t, func(fx *fixture) { fx.relay = openRelay{} }, enableUpstream, func(fx *fixture) {
		fx.addCustomer("jansen", false)
		fx.addCustomer("bakker", false)
		fx.addCustomer("smit", true, "spam-score=50", "certain-score=60")
		fx.dns.update(func() {
			fx.dns.txt["hard.example"] = "v=spf1 ip4:192.0.2.1 -all"
			fx.dns.txt["soft.example"] = "v=spf1 ~all"
			fx.dns.txt["broken.example"] = "v=spf1 nonsense -all"
			fx.dns.hangOn = "slow.hard.example"
		})
		test(fx)
	})
}

// stored sends a message, and returns it as it would be delivered.
func (fx *fixture) stored(client string, from mail.Address, text, to string) string {
	fx.t.Helper()
	fx.sendExpect(client, from, text, []string{to}, "250")
	return fx.takeOne().data
}

func (fx *fixture) wantForged(name string, from mail.Address, body string, want bool) {
	fx.t.Helper()
	if got := fx.filter.IsSenderForged(fx.t.Context(), from, fx.now(), strings.NewReader(body)); got != want {
		fx.t.Errorf("%s: forged is %t for\n%s", name, got, body)
	}
}

func TestStoredMailIsForgedOnlyIfItFailsSPFWithoutAnAlignedSignature(t *testing.T) {
	withSPFRecords(t, func(fx *fixture) {
		const genuineIP, hard = "192.0.2.1", "a@hard.example"
		const claimsSubmission = "Received: from pc ([192.0.2.1])\r\n\tby mx.provider.example with ESMTPA (submitted);\r\n"
		signed := fx.signDKIM("news.hard.example", sampleMessage)
		cases := map[string]struct {
			client string
			from   mail.Address
			text   string
			forged bool
		}{
			"fail":                {externalIP, hard, sampleMessage, true},
			"pass":                {genuineIP, hard, sampleMessage, false},
			"softfail":            {externalIP, "a@soft.example", sampleMessage, false},
			"permerror":           {externalIP, "a@broken.example", sampleMessage, false},
			"SPF timeout":         {externalIP, "a@slow.hard.example", sampleMessage, false},
			"aligned signature":   {externalIP, hard, signed, false},
			"broken signature":    {externalIP, hard, signed + "more\r\n", true},
			"unaligned signature": {externalIP, hard, fx.signDKIM("world.example", sampleMessage), true},
			"DKIM timeout":        {externalIP, hard, fx.signDKIM("slow.hard.example", sampleMessage), false},
			"forged Received":     {externalIP, hard, claimsSubmission + sampleMessage, true},
			"trusted network":     {"10.0.0.1", hard, sampleMessage, false},
			"submitted":           {jansensServer, hard, sampleMessage, false},
			"customer's server":   {formerClientIP, hard, sampleMessage, false},
			"upstream, fail":      {upstreamIP, hard, postfixReceived(externalIP) + postfixReceived(genuineIP) + sampleMessage, true},
			"upstream, pass":      {upstreamIP, hard, postfixReceived(genuineIP) + sampleMessage, false},
			"upstream, unknown":   {upstreamIP, hard, sampleMessage, false},
		}
		for name, c := range cases {
			for _, to := range []string{"info@bakker.example", "info@smit.example"} {
				fx.wantForged(name, c.from, fx.stored(c.client, c.from, c.text, to), c.forged)
			}
		}
	})
}

func TestForgedSenderIsJudgedByTheFactsOfItsArrival(t *testing.T) {
	withSPFRecords(t, func(fx *fixture) {
		const from, to = "a@hard.example", "info@bakker.example"
		forged := fx.stored(externalIP, from, sampleMessage, to)
		fx.wantForged("logged in", from, strings.Replace(forged, "with ESMTP", "with ESMTPSA", 1), false)
		fx.wantForged("forwarded and stored again", from, "Delivered-To: b@jansen.example\r\n"+forged, false)
		fx.wantForged("sendmail", from, "Received: by mx.provider.example (bsmtpd, from userid 0)\r\n"+forged, false)

		relayed := fx.stored(upstreamIP, from, postfixReceived("192.0.2.1")+sampleMessage, to)
		fx.wantForged("former upstream host", from, strings.Replace(relayed, upstreamIP, "198.51.100.26", 1), false)
		fx.wantForged("upstream host in 1.2.0", from, strings.Replace(relayed, " "+policy.UpstreamComment, "", 1), false)

		for _, length := range []int{len(forged) - len(sampleMessage), len(forged) - len(sampleMessage) + 20} {
			damaged := io.MultiReader(strings.NewReader(forged[:length]), iotest.ErrReader(errors.New("damaged")))
			if fx.filter.IsSenderForged(fx.t.Context(), from, fx.now(), damaged) {
				t.Errorf("a body that is unreadable after %d bytes counts as forged", length)
			}
		}

		arrived := fx.now()
		expiring := fx.stored(externalIP, from, fx.signDKIMUntil("hard.example", sampleMessage, time.Now().Add(time.Minute)), to)
		time.Sleep(time.Hour)
		fx.wantForged("expired on arrival", from, expiring, true)
		if fx.filter.IsSenderForged(fx.t.Context(), from, arrived, strings.NewReader(expiring)) {
			t.Error("a signature that has expired in the queue does not count")
		}
	})
}

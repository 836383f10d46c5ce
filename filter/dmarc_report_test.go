package filter_test

import (
	"fmt"
	"io"
	"strings"
	"testing"

	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/mail/msgauth"
	"bsmtpd/node/config"
)

func (fx *fixture) reportDMARC(h msgauth.Handling) {
	fx.mu.Lock()
	defer fx.mu.Unlock()
	fx.reported = append(fx.reported, h)
}

// wantReported checks the client, result and action of the messages counted since the last call.
func (fx *fixture) wantReported(name, want string) {
	fx.t.Helper()
	fx.mu.Lock()
	defer fx.mu.Unlock()
	var got []string
	for _, h := range fx.reported {
		got = append(got, fmt.Sprint(h.Client, " ", h.Report.DMARC.Result, " ", h.Action))
	}
	if fx.reported = nil; strings.Join(got, ", ") != want {
		fx.t.Errorf("%s: counted %q, want %q", name, got, want)
	}
}

func runWithDMARCReports(t *testing.T, test func(*fixture)) {
	runCustomFixture(t, func(fx *fixture) { fx.relay = openRelay{} }, func(c *config.Config) {
		enableUpstream(c)
		c.Filter.DMARCReports = "reports@bakker.example"
	}, func(fx *fixture) {
		fx.addCustomer("jansen", true, "dmarc=off")
		fx.addCustomer("bakker", true)
		fx.dns.update(func() {
			fx.dns.txt["world.example"] = "v=spf1 ip4:" + externalIP + " -all"
			fx.dns.txt["_dmarc.world.example"] = "v=DMARC1; p=reject; rua=mailto:d@world.example"
		})
		test(fx)
	})
}

func TestDMARCReportsCountEachInboundMessageOnce(t *testing.T) {
	const forger, bakker = "203.0.113.8", "info@bakker.example"
	withSubject := func(s string) string { return strings.Replace(sampleMessage, "Subject: ", "Subject: "+s+" ", 1) }
	runWithDMARCReports(t, func(fx *fixture) {
		for _, c := range []struct{ name, client, message, to, want string }{
			{"authentic", externalIP, sampleMessage, bakker + " sales@bakker.example", externalIP + " pass none"},
			{"forged", forger, sampleMessage, bakker, forger + " fail quarantine"},
			{"delivered to one recipient", forger, sampleMessage, bakker + " info@jansen.example", forger + " fail none"},
			{"from an upstream MX host", upstreamIP, postfixReceived(forger) + sampleMessage, bakker, forger + " fail quarantine"},
			{"unknown original client", upstreamIP, sampleMessage, bakker, ""},
			{"from a customer", jansensServer, sampleMessage, bakker, ""},
			{"a report", forger, withSubject("Report domain: bakker.example"), bakker, ""},
			{"a reply to a report", externalIP, withSubject("Re: Report Domain: world.example"), bakker, ""},
			{"forged with a report's subject appended", forger, withSubject("Pay now. Report Domain:"), bakker, forger + " fail quarantine"},
			{"to the sender of reports", externalIP, sampleMessage, "Reports@bakker.example", ""},
		} {
			fx.sendExpect(c.client, anna, c.message, strings.Fields(c.to), "250")
			fx.wantReported(c.name, c.want)
		}

		_, err := fx.filter.DryRun(fx.t.Context(), policy.DryRunRequest{}, policy.Message{
			Open: func() io.Reader { return strings.NewReader(fx.copies[0].data) }, Size: int64(len(fx.copies[0].data))})
		fx.must(err)
		fx.wantReported("dry run", "")
	})
}

func TestDMARCReportsCountRejectionsButNotDeferrals(t *testing.T) {
	const forger = "203.0.113.8"
	runWithDMARCReports(t, func(fx *fixture) {
		pattern, err := lists.ParsePattern(anna)
		fx.must(err)
		fx.addListEntry(lists.Entry{Pattern: pattern})
		fx.sendExpect(forger, "other@else.example", sampleMessage, []string{"info@bakker.example"}, "550")
		fx.wantReported("rejected", forger+" fail reject")
	})
	runWithDMARCReports(t, func(fx *fixture) {
		fx.storeErr = io.ErrUnexpectedEOF
		fx.sendExpect(externalIP, anna, sampleMessage, []string{"info@bakker.example"}, "451")
		fx.wantReported("deferred", "")
	})
}

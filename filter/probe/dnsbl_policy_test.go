package probe

import (
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
)

func TestPolicyListingsAreNotAbuseListings(t *testing.T) {
	client := netip.MustParseAddr("192.0.2.10")
	for _, c := range []struct{ zone, policyAnswers, answers, want string }{
		{"zen.spamhaus.org", "", "127.0.0.10", "policy"},
		{"key.zen.dq.spamhaus.net", "", "127.0.0.11 127.0.0.10", "policy"},
		{"zen.spamhaus.org", "", "127.0.0.10 127.0.0.4", "abuse"},
		{"zen.spamhaus.org", "", "127.255.255.254", "unlisted"},
		{"mirror.example", "", "127.0.0.10", "policy"},
		{"key.combined.mail.abusix.zone", "", "127.0.0.12", "policy"},
		{"all.spamrats.com", "", "127.0.0.36", "policy"},
		{"all.spamrats.com", "", "127.0.0.38", "abuse"},
		{"DUL.lists.example", "", "127.0.0.2", "policy"},
		{"dnsbl-3.uceprotect.net", "", "127.0.0.2", "policy"},
		{"dnsbl-1.uceprotect.net", "", "127.0.0.2", "abuse"},
		{"bl.mailspike.net", "", "127.0.0.10", "abuse"},
		{"dnsbl.dronebl.org", "", "127.0.0.10", "abuse"},
		{"bl.blocklist.de", "", "127.0.0.10", "abuse"},
		{"all.bl.blocklist.de", "", "127.0.0.11", "abuse"},
		{"bl.example", "127.0.0.3", "127.0.0.3", "policy"},
		{"bl.example", "127.0.0.3", "127.0.0.10", "abuse"},
		{"bl.example", "none", "127.0.0.10", "abuse"},
	} {
		synctest.Test(t, func(t *testing.T) {
			z := &fakeZones{records: map[string]string{}}
			z.addList(c.zone)
			z.set(queryName(client, c.zone), c.answers)
			d, _ := startDNSBL(t, z, DNSBLConfig{Zone: c.zone, Weight: 1, PolicyReturnCodes: strings.Fields(c.policyAnswers)})
			score := d.Lookup(t.Context(), client)
			if got := [...]string{"unlisted", "policy", "abuse"}[len(score.Lists)+len(score.AbuseLists)]; got != c.want {
				t.Errorf("%+v: got %s", c, got)
			}
		})
	}
}

func TestInvalidPolicyAnswersAreRejected(t *testing.T) {
	c := DNSBLConfig{Zone: "bl.example", Weight: 1, PolicyReturnCodes: []string{"10"}}
	if err := c.check(); err == nil || !strings.HasPrefix(err.Error(), `policy_return_codes: "10" is not`) {
		t.Errorf("got %v", err)
	}
}

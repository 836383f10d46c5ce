package probe

import (
	"fmt"
	"log/slog"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"

	"bsmtpd/internal/metric"
)

const listKey = "k3ysecretk3ysecretk3ysecre"

func TestPublicNamesHaveNoKeys(t *testing.T) {
	for zone := range strings.FieldsSeq(`zen.spamhaus.org bl.spamcop.net. b.barracudacentral.org dnsbl-1.uceprotect.net
		hostkarma.junkemailfilter.com truncate.gbudb.net ix.dnsbl.manitu.net bl.score.senderscore.com ips.backscatterer.org`) {
		if got := PublicName(zone); got != zone {
			t.Errorf("%s became %s", zone, got)
		}
	}
	for zone, want := range map[string]string{
		listKey + ".zen.dq.spamhaus.net":       "zen.dq.spamhaus.net",
		listKey + ".combined.mail.abusix.zone": "combined.mail.abusix.zone",
		"sip.abcdefgh.list.example":            "sip.list.example",
		"ab12-cd34-ef56.list.example":          "list.example",
		listKey + ".example":                   "example",
	} {
		if got := PublicName(zone); got != want {
			t.Errorf("%s became %s, want %s", zone, got, want)
		}
	}
}

func FuzzHideKeys(f *testing.F) {
	f.Add(`"`, `" is not a list`)
	f.Fuzz(func(t *testing.T, before, after string) {
		if got := HideKeys(before + listKey + ".zen.dq.spamhaus.net" + after); strings.Contains(got, listKey) && !strings.Contains(before+after, listKey) {
			t.Error(got)
		}
	})
}

func TestListsAppearUnderTheirDisplayNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		z, log, reg := newFakeZones(), &logBuffer{}, metric.New()
		lists := []DNSBLConfig{{Zone: listKey + ".one.example"}, {Zone: listKey + "2.one.example"}, {Zone: listKey + ".two.example", Name: "paid"}}
		for _, l := range lists {
			z.addList(l.Zone, "127.0.0.2", "203.0.113.7")
		}
		lists = append(lists, DNSBLConfig{Zone: listKey + ".broken.example"})
		b, err := NewDNSBL(Config{DNSBL: lists}, z, slog.New(slog.NewTextHandler(log, nil)), reg)
		if err != nil {
			t.Fatal(err)
		}
		b.checkHealth(t.Context())
		if got := b.Lookup(t.Context(), netip.MustParseAddr("203.0.113.7")).Lists; fmt.Sprint(got) != "[one.example one.example-2 paid]" {
			t.Errorf("listed by %v", got)
		}
		metrics, _ := reg.Gatherer().Gather()
		for _, text := range []string{log.drain(), fmt.Sprint(metrics)} {
			if strings.Contains(text, listKey) || !strings.Contains(text, "broken.example") {
				t.Error(text)
			}
		}
	})
}

package filter_test

import (
	"strings"
	"testing"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestOnlyTaggedSpamThatFailsSPFIsMarkedAsForged(t *testing.T) {
	runFixture(t, nil, func(fx *fixture) {
		fx.addCustomer("jansen", true, "spam-score=50", "certain-score=60", "certain-spam=tag", "junk=on")
		fx.dns.update(func() {
			fx.dns.txt["hard.example"] = "v=spf1 -all"
			fx.dns.txt["soft.example"] = "v=spf1 ~all"
			fx.dns.txt["_dmarc.strict.example"] = "v=DMARC1; p=reject"
			fx.dns.hangOn = "slow.hard.example"
		})
		check := func(name string, from mail.Address, text string, forged, junk bool) {
			fx.sendExpect(externalIP, from, text, jansen, "250")
			for _, stored := range fx.takeCopies() {
				m := spool.Message{PrependHeaders: stored.copy.PrependHeaders}
				if strings.Contains(m.PrependHeaders, spool.ForgedParam) != forged || m.IsJunk() != junk {
					t.Errorf("%s: want forged %t and junk %t, got\n%s", name, forged, junk, m.PrependHeaders)
				}
			}
		}
		const spam = sampleMessage + gtube
		check("fail", "a@hard.example", spam, true, true)
		check("unaligned signature", "a@hard.example", fx.signDKIM("other.example", spam), true, true)
		check("aligned signature", "a@hard.example", fx.signDKIM("news.hard.example", spam), false, true)
		check("DKIM timeout", "a@hard.example", fx.signDKIM("slow.hard.example", spam), false, true)
		check("SPF timeout", "a@slow.hard.example", spam, false, true)
		check("softfail", "a@soft.example", spam, false, true)
		check("DMARC alone", "a@hard.example", "From: a@strict.example\r\nList-Id: <l.example>\r\n\r\nhello\r\n", false, true)
		check("not spam", "a@hard.example", sampleMessage, false, false)
		fx.setPolicy("jansen", "certain-spam=quarantine")
		check("quarantined", "a@hard.example", spam, false, false)
	})
}

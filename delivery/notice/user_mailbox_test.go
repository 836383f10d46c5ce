package notice

import (
	"strings"
	"testing"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
)

func TestNoticesForAUserNameTheirAddress(t *testing.T) {
	address, now := func(mail.Login) mail.Address { return "anna@school.example" }, func() mail.Time { return 1 }
	for _, locale := range []mailgen.Locale{mailgen.English, mailgen.Dutch} {
		rcpts := Recipients{Locale: locale, To: []spool.Target{{Queue: "mailbox/pupil", To: []mail.Recipient{{Address: "to@school.example"}}}}}
		notifier := newTestQuotaNotifier(QuotaDeps{Spool: &quotaFixture{}, Folders: noFolders, UserAddress: address, Now: now})
		_, warning, err := notifier.compose(&thresholdChange{login: "pupil", level: quota.Level{Used: 9, Limit: 10}}, rcpts).encode()
		if err != nil {
			t.Fatal(err)
		}
		d := &Digester{DigesterDeps: DigesterDeps{UserAddress: address, Now: now, Operator: operatorIs("")}}
		_, digest, err := d.compose("pupil", &digestContent{spam: digestGroup{count: 1}}, rcpts, true).encode()
		if err != nil {
			t.Fatal(err)
		}
		for _, text := range []string{string(warning), string(digest)} {
			if !strings.Contains(text, "anna@school.example") || strings.Contains(text, "pupil") || strings.Contains(text, "bsmtpd quarantine") {
				t.Errorf("%s: %s", locale, text)
			}
		}
	}
}

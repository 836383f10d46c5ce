package notice

import (
	"strings"
	"testing"

	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func TestWithheldLinkNoticeNamesTheAccountAndTheRemedy(t *testing.T) {
	c := Composer{Hostname: "mx.provider.example", Now: func() mail.Time { return 1 }}
	to := []spool.Target{{Queue: "account/bakker", To: []mail.Recipient{{Address: "it@bakker.example"}}}}
	for locale, remedy := range map[mailgen.Locale]string{mailgen.English: "password", mailgen.Dutch: "wachtwoord"} {
		_, body, err := c.LinkWithheld(Recipients{To: to, Locale: locale}, "jansen")
		if text := string(body); err != nil || !strings.Contains(text, "jansen") || !strings.Contains(text, remedy) {
			t.Errorf("%s: %v\n%s", locale, err, text)
		}
	}
}

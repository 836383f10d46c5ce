package portal_test

import (
	"net/smtp"
	"strings"
	"testing"

	"bsmtpd/test/tier"
)

func TestWebmailFlagsAndNavigatesMessages(t *testing.T) {
	tier.LongUnderRace(t)
	fx, b := startNodeWithMail(t)
	for range 2 {
		text := "To: " + strings.Repeat("a@else.example,\r\n ", 100) + "b@else.example\r\n\r\nHello\r\n"
		fx.must(nil, smtp.SendMail(fx.node.ListenAddrs()["smtpd.listen"][0], nil, "anna@else.example", []string{"jansen@provider.example"}, []byte(text)))
	}
	b.post("/my/mail/1", "do", "trash", "uid", "2")
	b.get("/my/mail/1/3").wantPage("/my/mail/1/3", "may be truncated")
	for path, link := range map[string]string{"/my/mail/1/3": `/my/mail/1/1">Next`, "/my/mail/1/1": `/my/mail/1/3">Previous`} {
		if body := b.get(path).body; !strings.Contains(body, link) || strings.Count(body, "<button disabled>") != 1 {
			t.Errorf("%s: %s", path, body)
		}
	}
	for i, action := range []string{"flag", "unflag"} {
		b.post("/my/mail/1", "do", action, "uid", "1", "stay", "1").wantPage("/my/mail/1/1")
		if body := b.get("/my/mail/1").body; strings.Count(body, `"Flagged"`) != 1-i || strings.Count(body, "Has an attachment") != 1 {
			t.Errorf("after %s: %s", action, body)
		}
	}
}

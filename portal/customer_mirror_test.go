package portal_test

import (
	"net/smtp"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/test/tier"
)

func TestACustomerHasHisMailMirroredAndSentAgain(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	h := build(t, map[string]string{"mirror.work_factor": "10", "relay.plans.currency": "EUR", "portal.zone": "Europe/Amsterdam"})
	const at = "/my/domains/jansen.example/mirror"
	b := h.browser().logIn("jansen", h.customer("jansen"))
	b.open("/my/settings").reads("/my/settings", "MailMirror for jansen.example")
	password := b.open(at).reads(at, "2 hours – free", "3 days – EUR 2.91 per month").find(`minlength="12" value="`, `"`)
	b.send(at, "keep", "72h", "password", "short").reads(at, "at least 12 characters. Nothing was changed")
	b.send(at, "keep", "72h", "password", password).reads(at, "MailMirror is enabled", "No copies are currently stored")
	if strings.Contains(b.text, password) || strings.Contains(h.log.String(), password) {
		t.Error("the password is shown again, or stands in the log")
	}
	h.mailFor("info@jansen.example")

	zone, err := time.LoadLocation("Europe/Amsterdam")
	h.must(zone, err)
	ago := func(d time.Duration) string { return time.Now().Add(-d).In(zone).Format("2006-01-02T15:04") }
	const send = at + "/send"
	b.send(send, "since", "last night").reads(send, "Enter a date and time")
	b.send(send, "until", ago(30*time.Minute), "again", "1").reads(at, "No messages to resend for this period")
	b.send(send).reads(at, "1 message skipped (still queued", "1 copy (")
	since := b.send(send, "since", ago(30*time.Minute), "again", "1").reads(send, "1 message for jansen.example will be resent").find(`name="since" value="`, `"`)
	b.send(send, "since", since, "again", "1", "password", "not his password").reads(send, "Incorrect password. Enter the password you chose for MailMirror")
	b.send(send, "since", since, "again", "1", "password", password).reads(at, "Resending 1 message")

	b.open("/my/usage").reads("/my/usage", "MailMirror for jansen.example, 3 days: EUR 2.91")

	const office = "/customers/jansen/domains/jansen.example"
	h.browser().logIn("olga", h.person("olga", "operator")).open(office).reads(office, "kept for 72 h. Copies: 1")

	b.send(at, "password", "another long password").reads(at, "Select the checkbox", "1 copy (")
	b.send(at+"/off").reads(at+"/off", "Select the checkbox", "1 copy (")
	b.send(at+"/off", "destroy", "1").reads(at, "your encryption key has been destroyed")
	if m, err := h.admin.Mirror(t.Context(), "jansen.example"); err != nil || m.State != wire.MirrorOff {
		t.Errorf("%+v, %v", m, err)
	}
	b.open("/my/trail").reads("/my/trail", "MailMirror enabled", "Cached mail requested", "MailMirror disabled")
}

// mailFor brings a short message to the edge.
func (h *house) mailFor(to string) {
	h.t.Helper()
	h.must(nil, smtp.SendMail(h.node.Listens()["smtpd.listen"][0], nil, "anna@else.example", []string{to}, []byte("Subject: hello\r\n\r\nHello\r\n")))
}

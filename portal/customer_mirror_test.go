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
	password := b.open(at).reads(at, "2 hours – free", "3 days – EUR 2.91 a month").find(`minlength="12" value="`, `"`)
	b.send(at, "keep", "72h", "password", "short").reads(at, "at least 12 characters. Nothing was changed")
	b.send(at, "keep", "72h", "password", password).reads(at, "From now on your mail is copied", "There are none just now")
	if strings.Contains(b.text, password) || strings.Contains(h.log.String(), password) {
		t.Error("the password is shown again, or stands in the log")
	}
	h.mailFor("info@jansen.example")

	zone, err := time.LoadLocation("Europe/Amsterdam")
	h.must(zone, err)
	ago := func(d time.Duration) string { return time.Now().Add(-d).In(zone).Format("2006-01-02T15:04") }
	const send = at + "/send"
	b.send(send, "since", "last night").reads(send, "Give a day and a time")
	b.send(send, "until", ago(30*time.Minute), "again", "1").reads(at, "There is nothing to send of that period")
	b.send(send).reads(at, "1 is left out: it still waits here", "There is 1 copy")
	since := b.send(send, "since", ago(30*time.Minute), "again", "1").reads(send, "1 message for jansen.example will be sent again").find(`name="since" value="`, `"`)
	b.send(send, "since", since, "again", "1", "password", "not his password").reads(send, "That is not the password of the copies")
	b.send(send, "since", since, "again", "1", "password", password).reads(at, "1 message is being sent again")

	b.open("/my/usage").reads("/my/usage", "MailMirror for jansen.example, 3 days: EUR 2.91")

	const office = "/customers/jansen/domains/jansen.example"
	h.browser().logIn("olga", h.person("olga", "operator")).open(office).reads(office, "kept for 72 h. Copies: 1")

	b.send(at, "password", "another long password").reads(at, "Tick the box", "There is 1 copy")
	b.send(at+"/off").reads(at+"/off", "Tick the box", "There is 1 copy")
	b.send(at+"/off", "destroy", "1").reads(at, "the key of your copies is destroyed")
	if m, err := h.admin.Mirror(t.Context(), "jansen.example"); err != nil || m.State != wire.MirrorOff {
		t.Errorf("%+v, %v", m, err)
	}
	b.open("/my/trail").reads("/my/trail", "MailMirror switched on", "Cached mail asked for", "MailMirror switched off")
}

// mailFor brings a short message to the edge.
func (h *house) mailFor(to string) {
	h.t.Helper()
	h.must(nil, smtp.SendMail(h.node.Listens()["smtpd.listen"][0], nil, "anna@else.example", []string{to}, []byte("Subject: hello\r\n\r\nHello\r\n")))
}

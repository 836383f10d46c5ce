package portal_test

import (
	"net/smtp"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/test/tier"
)

func TestACustomerMirrorsAndResendsMail(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	fx := startNode(t, map[string]string{"mirror.work_factor": "10", "relay.plans.currency": "EUR", "portal.time_zone": "Europe/Amsterdam"})
	const base = "/my/domains/jansen.example/mirror"
	b := fx.newBrowser().logIn("jansen", fx.addCustomer("jansen"))
	b.get("/my/settings").wantPage("/my/settings", "MailMirror for jansen.example")
	password := b.get(base).wantPage(base, "2 hours – free", "3 days – EUR 2.91 per month").extract(`minlength="12" value="`, `"`)
	b.post(base, "keep", "72h", "password", "short").wantPage(base, "at least 12 characters. Nothing was changed")
	b.post(base, "keep", "72h", "password", password).wantPage(base, "MailMirror is enabled", "No copies are currently stored")
	if strings.Contains(b.body, password) || strings.Contains(fx.log.String(), password) {
		t.Error("the password is shown again, or appears in the log")
	}
	fx.sendMailTo("info@jansen.example")

	zone, err := time.LoadLocation("Europe/Amsterdam")
	fx.must(zone, err)
	ago := func(d time.Duration) string { return time.Now().Add(-d).In(zone).Format("2006-01-02T15:04") }
	const send = base + "/send"
	b.post(send, "since", "last night").wantPage(send, "Enter a date and time")
	b.post(send, "until", ago(30*time.Minute), "again", "1").wantPage(base, "No messages to resend for this period")
	b.post(send).wantPage(base, "1 message skipped (still queued", "1 copy (")
	since := b.post(send, "since", ago(30*time.Minute), "again", "1").wantPage(send, "1 message for jansen.example will be resent").extract(`name="since" value="`, `"`)
	b.post(send, "since", since, "again", "1", "password", "not his password").wantPage(send, "Incorrect password. Enter the password you chose for MailMirror")
	b.post(send, "since", since, "again", "1", "password", password).wantPage(base, "Resending 1 message")

	b.get("/my/usage").wantPage("/my/usage", "MailMirror for jansen.example, 3 days: EUR 2.91")

	const staffPath = "/customers/jansen/domains/jansen.example"
	fx.newBrowser().logIn("olga", fx.addUser("olga", "operator")).get(staffPath).wantPage(staffPath, "kept for 72 h. Copies: 1")

	// The original is still queued, so neither portal offers or performs a second delivery.
	id := ""
	for row, err := range fx.admin.History(t.Context(), wire.HistoryFilter{Account: "jansen"}, client.Page{}) {
		fx.must(row, err)
		id = row.ID // the last is the original
	}
	b.get("/my/history/"+id+"/again/jansen.example").wantPage("/my/history/"+id, "already waiting for delivery")
	fx.newBrowser().logIn("otto", fx.addUser("otto", "operator")).get("/messages/"+id+"/again/jansen.example").wantPage("/messages/"+id, "already waiting for delivery")

	b.post(base, "password", "another long password").wantPage(base, "Select the checkbox", "1 copy (")
	b.post(base+"/off").wantPage(base+"/off", "Select the checkbox", "1 copy (")
	b.post(base+"/off", "destroy", "1").wantPage(base, "your encryption key has been destroyed")
	if m, err := fx.admin.Mirror(t.Context(), "jansen.example"); err != nil || m.State != wire.MirrorOff {
		t.Errorf("%+v, %v", m, err)
	}
	b.get("/my/trail").wantPage("/my/trail", "MailMirror enabled", "Cached mail requested", "MailMirror disabled")
}

// sendMailTo sends a short message to the node's MX listener.
func (fx *nodeFixture) sendMailTo(to string) {
	fx.t.Helper()
	fx.must(nil, smtp.SendMail(fx.node.ListenAddrs()["smtpd.listen"][0], nil, "anna@else.example", []string{to}, []byte("Subject: hello\r\n\r\nHello\r\n")))
}

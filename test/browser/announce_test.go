package browser

import (
	"regexp"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"bsmtpd/test/tier"
)

// The provider gets another line. An operator reads how many letters will leave before any does, and the
// customer finds the address on his page.
func TestAnOperatorTellsCustomersOfAnAddress(t *testing.T) {
	tier.Integration(t)
	if *screens != "" {
		t.Skip("only pictures")
	}
	w := demo(t)
	p := sits(t, w, look{noScripts: true}).logsIn("marloes")
	p.open("/cluster")
	p.press("Delivery source IPs")
	announce := func(day time.Time) {
		t.Helper()
		p.fill("addresses", "192.0.2.9")
		p.do(chromedp.SetValue(chromedp.CSS(`main [name="from"]`), day.Format(time.DateOnly)))
		p.press("Preview…")
	}
	day := time.Now().UTC().AddDate(0, 0, 20)
	announce(day.AddDate(0, 0, -15))
	p.reads("only 5 days away", "select “Allow less")
	announce(day)
	p.reads("Notify ", "starting "+day.Format("2 January 2006")+", mail is also delivered from 192.0.2.9")
	p.fill("reason", "a second line")
	p.press(regexp.MustCompile(`Notify [0-9,]+ customers`).FindString(p.text()))
	p.reads("Notifying ", "sending")

	jansen := sits(t, w, look{narrow: true, language: "nl"}).logsIn("jansen")
	jansen.open("/my/sending")
	jansen.reads("192.0.2.9", "vanaf ")

	p.press("Withdraw…")
	p.press("Withdraw")
	p.reads("Announcement of 192.0.2.9 withdrawn")
}

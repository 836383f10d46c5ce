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
	p.press("From where customers get their mail")
	announce := func(day time.Time) {
		t.Helper()
		p.fill("addresses", "192.0.2.9")
		p.do(chromedp.SetValue(chromedp.CSS(`main [name="from"]`), day.Format(time.DateOnly)))
		p.press("Count the customers…")
	}
	day := time.Now().UTC().AddDate(0, 0, 20)
	announce(day.AddDate(0, 0, -15))
	p.reads("only 5 days ahead")
	announce(day)
	p.reads("Write to ", "from "+day.Format("2 January 2006")+" on his mail also comes from 192.0.2.9")
	p.fill("reason", "a second line")
	p.press(regexp.MustCompile(`Write to [0-9,]+ customers`).FindString(p.text()))
	p.reads("begin to leave", "letters are leaving")

	jansen := sits(t, w, look{narrow: true, language: "nl"}).logsIn("jansen")
	jansen.open("/my/sending")
	jansen.reads("192.0.2.9", "vanaf ")

	p.press("Withdraw…")
	p.press("Withdraw it")
	p.reads("192.0.2.9 is announced no more")
}

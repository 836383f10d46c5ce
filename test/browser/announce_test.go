package browser

import (
	"regexp"
	"testing"
	"time"

	"github.com/chromedp/chromedp"

	"bsmtpd/test/tier"
)

// The provider adds a source IP. The operator sees the number of notifications before any is sent, and the customer
// sees the new address in the portal.
func TestOperatorAnnouncesSourceIP(t *testing.T) {
	tier.Integration(t)
	if *screenshotDir != "" {
		t.Skip("this run only takes screenshots")
	}
	fx := demo(t)
	b := newTab(t, fx, displayMode{noScripts: true}).logIn("marloes")
	b.open("/cluster")
	b.click("Delivery source IPs")
	announce := func(day time.Time) {
		t.Helper()
		b.fill("addresses", "192.0.2.9")
		b.do(chromedp.SetValue(chromedp.CSS(`main [name="from"]`), day.Format(time.DateOnly)))
		b.click("Preview…")
	}
	day := time.Now().UTC().AddDate(0, 0, 20)
	announce(day.AddDate(0, 0, -15))
	b.expectText("only 5 days away", "select “Allow less")
	announce(day)
	b.expectText("Notify ", "starting "+day.Format("2 January 2006")+", mail is also delivered from 192.0.2.9")
	b.fill("reason", "a second line")
	b.click(regexp.MustCompile(`Notify [0-9,]+ customers`).FindString(b.text()))
	b.expectText("Notifying ", "sending")

	jansen := newTab(t, fx, displayMode{narrow: true, language: "nl"}).logIn("jansen")
	jansen.open("/my/sending")
	jansen.expectText("192.0.2.9", "vanaf ")

	b.click("Withdraw…")
	b.click("Withdraw")
	b.expectText("Announcement of 192.0.2.9 withdrawn")
}

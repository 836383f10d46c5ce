package browser

import (
	"testing"

	"github.com/chromedp/chromedp"

	"bsmtpd/test/tier"
)

// The customer's page reloads itself with live checks, which must keep both the period and the position.
func TestHelpDeskChoosesTheChartPeriodOfACustomer(t *testing.T) {
	tier.Integration(t)
	b := newTab(t, demo(t), displayMode{narrow: true}).logIn("anna")
	b.open("/customers/jansen")
	b.click("30 days")
	b.expectText("DNS and mail server checked", "Incoming mail, last 30 days", "There is no data from before")
	if anchor := mustRun(b, chromedp.Evaluate[string]("location.hash")); anchor != "#verdicts" {
		t.Errorf("the page opens at %q instead of the chart", anchor)
	}
}

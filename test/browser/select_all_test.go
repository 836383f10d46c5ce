package browser

import (
	"testing"

	"github.com/chromedp/chromedp"

	"bsmtpd/test/tier"
)

func TestSelectAllTogglesEveryRow(t *testing.T) {
	tier.Integration(t)
	if *screenshotDir != "" {
		t.Skip("this run only takes screenshots")
	}
	b := newTab(t, demo(t), displayMode{narrow: true}).logIn("marloes")
	b.open("/quarantine")
	for _, wrong := range []string{":not(:checked)", ":checked"} {
		b.do(chromedp.Click(chromedp.CSS("[data-select-all]")))
		if n := mustRun(b, chromedp.Evaluate[int](`document.querySelectorAll("[name=id]`+wrong+`").length`)); n > 0 {
			t.Errorf("%d rows are %s", n, wrong)
		}
	}
}

package browser

import (
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"bsmtpd/test/tier"
)

// messageLists holds the pages that list messages, by user.
var messageLists = map[string][]string{
	"marloes": {"/queues?by=message", "/queues/account/jansen", "/quarantine", "/history?account=jansen", "/find?q=info@jansen.example"},
	"anna":    {"/quarantine"},
	"jansen":  {"/my/history", "/my/quarantine", "/my/mail"},
}

// firstMessageScript returns the bottom of the first address in a list, in pixels from the top of the page.
const firstMessageScript = `document.querySelector(".address, .mails p, .letters .by").getBoundingClientRect().bottom`

// brokenWordsScript returns the words of addresses in lists that span two lines, although they are short enough for one.
const brokenWordsScript = `(() => {
	const broken = [], walker = document.createTreeWalker(document.querySelector("main"), NodeFilter.SHOW_TEXT), range = new Range()
	while (walker.nextNode()) {
		const text = walker.currentNode
		if (!text.parentElement.closest(".address, .mails p, .letters .by")) continue
		for (const word of text.data.matchAll(/\b[a-z]{2,16}\b/g)) {
			range.setStart(text, word.index)
			range.setEnd(text, word.index + word[0].length)
			if (range.getClientRects().length > 1) broken.push(word[0])
		}
	}
	return broken
})()`

func TestMessageListsFitTheScreen(t *testing.T) {
	tier.Integration(t)
	if *screenshotDir != "" {
		t.Skip("this run only takes screenshots")
	}
	const phoneHeight = 640
	fx := demo(t)
	fx.sendMail(t, "bounce-"+strings.Repeat("0a1", 18)+"@mail123.newsletterservice.example", "Nieuwsbrief", sampleBody, "info@jansen.example")
	fx.sendMail(t, "administratie@bouwbedrijf.example", "Factuur", sampleBody, "info@jansen.example")
	for user, paths := range messageLists {
		b := newTab(t, fx, displayMode{language: "nl"}).logIn(user)
		for _, path := range paths {
			b.open(path)
			for _, width := range []int64{360, 700, 1000} {
				b.do(chromedp.EmulateViewport(width, phoneHeight))
				bottom := mustRun(b, chromedp.Evaluate[float64](firstMessageScript))
				if width == 360 && bottom > phoneHeight {
					t.Errorf("%s, %s: the first message ends at %.0f pixels, below the screen", user, path, bottom)
				}
				if words := mustRun(b, chromedp.Evaluate[[]string](brokenWordsScript)); len(words) > 0 {
					t.Errorf("%s, %s, %d pixels: %d words are broken, such as %q", user, path, width, len(words), words[0])
				}
				if wide := mustRun(b, chromedp.Evaluate[[]string](overflowScript)); len(wide) > 0 {
					t.Errorf("%s, %s is wider than %d pixels:\n%s", user, path, width, strings.Join(wide, "\n"))
				}
			}
		}
	}
}

func TestPhoneShowsUsedSearchFieldsAndOffersTheRest(t *testing.T) {
	tier.Integration(t)
	b := newTab(t, demo(t), displayMode{narrow: true, noScripts: true}).logIn("anna")
	b.open("/history?client=192.0.2.1")
	b.expectText("Client IP")
	if strings.Contains(b.text(), "Filter verdict") {
		t.Errorf("an unused field is shown:\n%s", b.text())
	}
	b.do(chromedp.Click(chromedp.CSS(".more-options")))
	b.expectText("Filter verdict", "Export CSV")
}

func TestMailboxesFitAPhone(t *testing.T) {
	tier.Integration(t)
	if *screenshotDir != "" {
		t.Skip("this run only takes screenshots")
	}
	fx := demo(t)
	fx.cli(t, "mailbox", "add", "crediteurenadministratie.hoofdkantoor@smith.example", "--no-password")
	b := newTab(t, fx, displayMode{narrow: true}).logIn("marloes")
	b.open("/customers/smith/mailboxes")
	const overlapScript = `[...document.querySelectorAll("td")].filter(cell => cell.scrollWidth > cell.clientWidth + 1).map(cell => cell.innerText)`
	if wide := mustRun(b, chromedp.Evaluate[[]string](overflowScript+".concat("+overlapScript+")")); len(wide) > 0 {
		t.Errorf("these parts are too wide: %q", wide)
	}
}

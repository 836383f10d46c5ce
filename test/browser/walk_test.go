package browser

import (
	"net/url"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"bsmtpd/test/external"
	"bsmtpd/test/tier"
)

// visitors are those who log in to the town, with the first page of their pages.
var visitors = []string{"marloes", "anna", "netwerkhulp", "jansen"}

// most is how many pages of a kind are looked at: one message is made as the other.
const most = 2

var (
	anID    = regexp.MustCompile(`/[0-9A-V]{13}`)
	aUID    = regexp.MustCompile(`(/mail/\d+)/\d+`)
	aName   = regexp.MustCompile(`^(/customers|/as|/queues/[a-z]+|/people|/domains)/[^/?]+`)
	dropped = []string{"after", "q", "back", "next", "domain", "account", "sender", "older", "younger", "sort", "why", "whom", "all", "folder", "uid"} // do not make another kind of page
)

// kind is what pages have in common that come from one template.
func kind(link *url.URL) string {
	if base := path.Base(link.Path); base == "new" || base == "add" { // no name of anything
		return link.Path
	}
	where := aName.ReplaceAllString(anID.ReplaceAllString(aUID.ReplaceAllString(link.Path, "$1/UID"), "/ID"), "$1/NAME")
	q := link.Query()
	for _, name := range dropped {
		q.Del(name)
	}
	return where + "?" + q.Encode()
}

// walk goes to every page to which links lead, so many of each kind, and calls f there.
func (p *person) walk(most int, f func(path string)) {
	p.t.Helper()
	todo, seen, of := []string{"/"}, map[string]bool{"/": true}, map[string]int{}
	for len(todo) > 0 {
		path := todo[0]
		todo = todo[1:]
		if status := p.open(path); status != 200 {
			p.t.Errorf("%s: status %d\n%s", path, status, p.text())
			continue
		}
		f(path)
		for _, link := range see(p, chromedp.Evaluate[[]string](`[...document.querySelectorAll("a[href]:not([download])")].map(a => a.href)`)) {
			u, err := url.Parse(link)
			if err != nil || u.Scheme+"://"+u.Host != p.w.URL || u.Path == "/language" || strings.HasPrefix(u.Path, "/static/") || strings.HasPrefix(u.Path, "/api/") || strings.Contains(u.Path, "export") {
				continue
			}
			u.Fragment = ""
			next := u.RequestURI()
			if k := kind(u); !seen[next] && of[k] < most {
				seen[next] = true
				of[k]++
				todo = append(todo, next)
			}
		}
	}
}

// violation is what axe-core finds.
type violation struct {
	ID, Impact, Help string
	Nodes            []struct {
		HTML           string
		FailureSummary string
	}
}

// tooWide gives what makes a page wider than the screen.
const tooWide = `(() => {
	const page = document.documentElement, room = page.clientWidth
	if (page.scrollWidth <= room) return []
	const wide = [...document.querySelectorAll("body *")].filter(e => e.getBoundingClientRect().right > room && !e.closest(".scroll"))
	return ["by " + (page.scrollWidth - room) + " pixels"].concat(wide.slice(-3).map(e => e.outerHTML.slice(0, 200)))
})()`

// Whoever cannot see well, or uses no mouse, reads and does everything too.
func TestEverybodyCanUseEveryPage(t *testing.T) {
	tier.Integration(t)
	if *screens != "" {
		t.Skip("only pictures")
	}
	axe, err := os.ReadFile(external.Path(t, "axe"))
	if err != nil {
		t.Fatal(err)
	}
	w := demo(t)
	customer := []string{"jansen"} // axe needs about a CPU second for each page, and the staff have many
	for _, who := range tier.Pick(customer, customer, visitors) {
		if who == "anna" {
			continue // she sees what an operator sees
		}
		for _, l := range []look{{}, {narrow: true, dark: true, language: "nl"}} {
			if who == "netwerkhulp" && l == (look{}) {
				continue // and he, but for the widest menu of all, what customers see
			}
			t.Run(who+", "+l.String(), func(t *testing.T) {
				p := sits(t, w, l).logsIn(who)
				p.walk(1, func(path string) {
					// Through the debugger: the page itself may run no script of strangers.
					see(p, chromedp.Evaluate[chromedp.Void](string(axe)+";void 0"))
					for _, v := range see(p, chromedp.Evaluate[[]violation](`axe.run({resultTypes:["violations"]}).then(r => r.violations)`, chromedp.EvalAwaitPromise)) {
						if slices.Contains([]string{"serious", "critical"}, v.Impact) {
							t.Errorf("%s: %s (%s): %s\n%s", path, v.Help, v.ID, v.Nodes[0].HTML, v.Nodes[0].FailureSummary)
						}
					}
					if wide := see(p, chromedp.Evaluate[[]string](tooWide)); len(wide) > 0 {
						t.Errorf("%s is wider than the screen:\n%s", path, strings.Join(wide, "\n"))
					}
				})
			})
		}
	}
}

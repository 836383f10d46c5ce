package browser

import (
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"bsmtpd/test/tier"
)

// surfer is somebody who asks for pages without a browser: whatever address he types, and whatever form
// he has copied from somebody else's page.
type surfer struct {
	t    *testing.T
	w    *town
	name string
	http *http.Client
}

func surfs(t *testing.T, w *town, name string) *surfer {
	t.Helper()
	jar, _ := cookiejar.New(nil)
	s := &surfer{t, w, name, &http.Client{Jar: jar, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}}
	status, _, to := s.asks("POST", "/login", url.Values{"login": {name}, "password": {w.password(name)}, "next": {"/"}})
	if status != 303 || to != "/" {
		t.Fatalf("%s does not get in: %d %s", name, status, to)
	}
	return s
}

func (s *surfer) asks(method, path string, form url.Values) (status int, text, to string) {
	s.t.Helper()
	var body io.Reader
	if method == "POST" {
		body = strings.NewReader(form.Encode())
	}
	req, err := http.NewRequestWithContext(s.t.Context(), method, s.w.URL+path, body)
	if err != nil {
		s.t.Fatal(err)
	}
	if method == "POST" {
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	r, err := s.http.Do(req)
	if err != nil {
		s.t.Fatal(err)
	}
	defer r.Body.Close()
	b, err := io.ReadAll(r.Body)
	if err != nil {
		s.t.Fatal(err)
	}
	return r.StatusCode, string(b), r.Header.Get("Location")
}

var (
	aLink   = regexp.MustCompile(`(href|action)="(/[^"]*)"`)
	aForm   = regexp.MustCompile(`(?s)<form[^>]*method="post"[^>]*?(?:action="([^"]*)")?[^>]*>.*?</form>`)
	aAction = regexp.MustCompile(`action="([^"]*)"`)
	aField  = regexp.MustCompile(`name="([^"]+)"(?:[^>]*value="([^"]*)")?`)
)

// maxPages ends a walk that finds ever new ones.
const maxPages = 300

// form is one that stands on a page.
type form struct {
	path   string
	fields url.Values
}

// around gives the pages that somebody can reach, and the forms on them. It fails where a link leads to none.
func (s *surfer) around(from string) (pages []string, forms []form) {
	s.t.Helper()
	todo, seen, of := []string{from}, map[string]bool{from: true}, map[string]int{}
	on := map[string]string{} // where there is a link to it; a form's address need be no page
	for len(todo) > 0 && len(pages) < maxPages {
		path := todo[0]
		todo = todo[1:]
		status, text, to := s.asks("GET", path, nil)
		if status/100 == 3 && !seen[to] {
			seen[to], on[to] = true, on[path]
			todo = append(todo, to)
		}
		if status >= 400 && on[path] != "" {
			s.t.Errorf("%s finds a link on %s to %s, which has status %d", s.name, on[path], path, status)
		}
		if status != 200 {
			continue
		}
		pages = append(pages, path)
		for _, f := range aForm.FindAllString(text, -1) {
			one := form{path: path, fields: url.Values{}}
			if m := aAction.FindStringSubmatch(f[:strings.Index(f, ">")]); m != nil {
				one.path = unescape(m[1])
			}
			for _, m := range aField.FindAllStringSubmatch(f, -1) {
				one.fields.Add(m[1], unescape(m[2]))
			}
			forms = append(forms, one)
		}
		for _, m := range aLink.FindAllStringSubmatch(text, -1) {
			u, err := url.Parse(unescape(m[2]))
			if err != nil || u.Path == "/language" || u.Path == "/logout" || strings.HasPrefix(u.Path, "/static/") {
				continue
			}
			u.Fragment = ""
			next, k := u.RequestURI(), kind(u)
			if m[1] == "href" {
				on[next] = path
			}
			if !seen[next] && of[k] < most {
				seen[next] = true
				of[k]++
				todo = append(todo, next)
			}
		}
	}
	return pages, forms
}

func unescape(s string) string {
	return strings.NewReplacer("&amp;", "&", "&#43;", "+", "&#39;", "'", "&#34;", `"`).Replace(s)
}

func TestNoLinkLeadsNowhere(t *testing.T) {
	tier.Integration(t)
	if *screens != "" {
		t.Skip("only pictures")
	}
	w := demo(t)
	for _, name := range visitors {
		pages, _ := surfs(t, w, name).around("/")
		t.Log(name, "reaches", len(pages), "pages")
	}
}

func kindOf(t *testing.T, path string) string {
	t.Helper()
	u, err := url.Parse(path)
	if err != nil {
		t.Fatal(err)
	}
	return kind(u)
}

// nothing matches no address.
var nothing = regexp.MustCompile(`^$`)

// Whoever types the address of a page that is not his, or sends a form that he has copied, gets nothing
// and does nothing.
func TestNobodySeesPagesOfOthers(t *testing.T) {
	tier.Integration(t)
	if *screens != "" {
		t.Skip("only pictures")
	}
	w := demo(t)
	all, forms := surfs(t, w, "marloes").around("/")
	hisPages, hisForms := surfs(t, w, "bakker").around("/")
	if len(all) < 15 || len(hisPages) < 4 {
		t.Fatalf("an operator reaches %d pages, and a customer %d", len(all), len(hisPages))
	}
	if len(forms) == 0 || len(hisForms) == 0 {
		t.Fatal("there are no forms")
	}
	before := w.command(t, "account", "show", "bakker", "-o", "json")
	for name, may := range map[string]struct {
		see, do *regexp.Regexp
		all     bool // of a kind of page that he reaches he sees each, whatever page of a list his links led to
	}{
		"jansen":      {nothing, nothing, false},
		"netwerkhulp": {nothing, nothing, false},
		// The help desk sees what an operator does, but for texts, and tries queues again. These pages ask, and say that she may not.
		"anna": {regexp.MustCompile(`^/queues/hold|/text$`), regexp.MustCompile(`^/retry$|^/customers/[^/]+/(try|visit)$`), true},
	} {
		s := surfs(t, w, name)
		own, _ := s.around("/")
		reaches := func(path string) bool {
			return slices.ContainsFunc(own, func(his string) bool {
				return his == path || may.all && kindOf(t, his) == kindOf(t, path)
			})
		}
		for _, path := range all {
			if reaches(path) || path == "/" || path == "/me" || may.see.MatchString(path) {
				continue
			}
			if status, text, _ := s.asks("GET", path, nil); status == 200 {
				t.Errorf("%s sees %s:\n%.600s", name, path, text)
			}
		}
		for _, f := range forms {
			if strings.HasPrefix(f.path, "/logout") || strings.HasPrefix(f.path, "/me") || strings.HasPrefix(f.path, "/login") || may.do.MatchString(f.path) {
				continue
			}
			if status, _, to := s.asks("POST", f.path, f.fields); status < 400 {
				t.Errorf("%s sends the form of %s with %v: %d %s", name, f.path, f.fields, status, to)
			}
		}
	}
	// A customer's pages under another one's name.
	s := surfs(t, w, "jansen")
	for _, path := range hisPages {
		if rest, ok := strings.CutPrefix(path, "/my"); ok {
			if status, text, _ := s.asks("GET", "/as/bakker"+rest, nil); status == 200 {
				t.Errorf("jansen sees bakker's %s:\n%.600s", rest, text)
			}
		}
	}
	for _, f := range hisForms {
		if rest, ok := strings.CutPrefix(f.path, "/my"); ok {
			if status, _, to := s.asks("POST", "/as/bakker"+rest, f.fields); status < 400 {
				t.Errorf("jansen sends bakker's form %s with %v: %d %s", rest, f.fields, status, to)
			}
		}
	}
	if after := w.command(t, "account", "show", "bakker", "-o", "json"); after != before {
		t.Errorf("bakker's account was\n%s\nand is\n%s", before, after)
	}
}

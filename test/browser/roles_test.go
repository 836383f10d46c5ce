package browser

import (
	"cmp"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"testing"

	"bsmtpd/test/htmlform"
	"bsmtpd/test/tier"
)

// httpSession is a logged-in portal user without a browser. It can request any URL and submit any form, including
// forms copied from another user's pages.
type httpSession struct {
	t    *testing.T
	fx   *fixture
	name string
	http *http.Client

	sources map[string]string // the pages that crawl has read, by path
}

func newHTTPSession(t *testing.T, fx *fixture, name string) *httpSession {
	t.Helper()
	jar, _ := cookiejar.New(nil)
	client := &http.Client{Jar: jar, CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}
	s := &httpSession{t, fx, name, client, map[string]string{}}
	status, _, location := s.request("POST", "/login", url.Values{"login": {name}, "password": {fx.password(name)}, "next": {"/"}})
	if status != 303 || location != "/" {
		t.Fatalf("%s cannot log in: %d %s", name, status, location)
	}
	return s
}

func (s *httpSession) request(method, path string, form url.Values) (status int, text, location string) {
	s.t.Helper()
	var body io.Reader
	if method == "POST" {
		body = strings.NewReader(form.Encode())
	}
	req, err := http.NewRequestWithContext(s.t.Context(), method, s.fx.URL+path, body)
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

var linkRE = regexp.MustCompile(`(href|action)="(/[^"]*)"`)

// maxPages limits a crawl that keeps finding new pages.
const maxPages = 300

// form is a POST form found on a page.
type form struct {
	path   string
	fields url.Values
}

// crawl returns the pages that the user can reach from the given path, and the forms on them. A broken link fails
// the test.
func (s *httpSession) crawl(from string) (pages []string, forms []form) {
	s.t.Helper()
	todo, seen, countByKind := []string{from}, map[string]bool{from: true}, map[string]int{}
	referrer := map[string]string{} // The page that links to each path. Form actions are omitted, because they need not be pages.
	for len(todo) > 0 && len(pages) < maxPages {
		path := todo[0]
		todo = todo[1:]
		status, text, location := s.request("GET", path, nil)
		if status/100 == 3 && !seen[location] {
			seen[location], referrer[location] = true, referrer[path]
			todo = append(todo, location)
		}
		if status >= 400 && referrer[path] != "" {
			s.t.Errorf("%s finds a link on %s to %s, which has status %d", s.name, referrer[path], path, status)
		}
		if status != 200 {
			continue
		}
		pages = append(pages, path)
		s.sources[path] = text
		for _, f := range htmlform.Parse(text) {
			if f.Method == http.MethodPost {
				forms = append(forms, form{cmp.Or(f.Action, path), f.Values})
			}
		}
		for _, m := range linkRE.FindAllStringSubmatch(text, -1) {
			u, err := url.Parse(unescape(m[2]))
			if err != nil || u.Path == "/language" || u.Path == "/logout" || strings.HasPrefix(u.Path, "/static/") {
				continue
			}
			u.Fragment = ""
			next, k := u.RequestURI(), pageKind(u)
			if m[1] == "href" {
				referrer[next] = path
			}
			if !seen[next] && countByKind[k] < maxPagesPerKind {
				seen[next] = true
				countByKind[k]++
				todo = append(todo, next)
			}
		}
	}
	return pages, forms
}

func unescape(s string) string {
	return strings.NewReplacer("&amp;", "&", "&#43;", "+", "&#39;", "'", "&#34;", `"`).Replace(s)
}

func pageKindOf(t *testing.T, path string) string {
	t.Helper()
	u, err := url.Parse(path)
	if err != nil {
		t.Fatal(err)
	}
	return pageKind(u)
}

// matchNothing matches no URL path.
var matchNothing = regexp.MustCompile(`^$`)

// Users can neither read nor change data beyond their permissions by entering another user's URL or submitting a
// copied form.
func TestUsersCannotAccessOthersPages(t *testing.T) {
	tier.Integration(t)
	if *screenshotDir != "" {
		t.Skip("this run only takes screenshots")
	}
	fx := demo(t)
	all, forms := newHTTPSession(t, fx, "marloes").crawl("/")
	customerPages, customerForms := newHTTPSession(t, fx, "bakker").crawl("/")
	if len(all) < 15 || len(customerPages) < 4 {
		t.Fatalf("an operator reaches %d pages, and a customer %d", len(all), len(customerPages))
	}
	if len(forms) == 0 || len(customerForms) == 0 {
		t.Fatal("there are no forms")
	}
	before := fx.cli(t, "account", "show", "bakker", "-o", "json")
	for name, allowed := range map[string]struct {
		get, post *regexp.Regexp
		all       bool // reaching one page of a kind permits all of that kind, even if the crawl missed them
	}{
		"jansen":      {matchNothing, matchNothing, false},
		"netwerkhulp": {matchNothing, matchNothing, false},
		// The help desk sees everything that an operator sees except message contents, and may retry queues. The
		// pages matched by get are confirmation pages that state that the action is not permitted.
		"anna": {regexp.MustCompile(`^/queues/hold|/text$`), regexp.MustCompile(`^/retry$|^/customers/[^/]+/(try|visit)$`), true},
	} {
		s := newHTTPSession(t, fx, name)
		ownPages, _ := s.crawl("/")
		canReach := func(path string) bool {
			return slices.ContainsFunc(ownPages, func(ownPath string) bool {
				return ownPath == path || allowed.all && pageKindOf(t, ownPath) == pageKindOf(t, path)
			})
		}
		for _, path := range all {
			if canReach(path) || path == "/" || path == "/me" || allowed.get.MatchString(path) {
				continue
			}
			if status, text, _ := s.request("GET", path, nil); status == 200 {
				t.Errorf("%s sees %s:\n%.600s", name, path, text)
			}
		}
		for _, f := range forms {
			if strings.HasPrefix(f.path, "/logout") || strings.HasPrefix(f.path, "/me") || strings.HasPrefix(f.path, "/login") || allowed.post.MatchString(f.path) {
				continue
			}
			if status, _, location := s.request("POST", f.path, f.fields); status < 400 {
				t.Errorf("%s sends the form of %s with %v: %d %s", name, f.path, f.fields, status, location)
			}
		}
	}
	// A customer must not reach another customer's pages through /as/LOGIN.
	s := newHTTPSession(t, fx, "jansen")
	for _, path := range customerPages {
		if rest, ok := strings.CutPrefix(path, "/my"); ok {
			if status, text, _ := s.request("GET", "/as/bakker"+rest, nil); status == 200 {
				t.Errorf("jansen sees bakker's %s:\n%.600s", rest, text)
			}
		}
	}
	for _, f := range customerForms {
		if rest, ok := strings.CutPrefix(f.path, "/my"); ok {
			if status, _, location := s.request("POST", "/as/bakker"+rest, f.fields); status < 400 {
				t.Errorf("jansen sends bakker's form %s with %v: %d %s", rest, f.fields, status, location)
			}
		}
	}
	if after := fx.cli(t, "account", "show", "bakker", "-o", "json"); after != before {
		t.Errorf("bakker's account was\n%s\nand is\n%s", before, after)
	}
}

func TestDemoMailboxUserCanReadMail(t *testing.T) {
	tier.Integration(t)
	status, text, _ := newHTTPSession(t, demo(t), "emma@smith.example").request("GET", "/my/mail", nil)
	if status != http.StatusOK || !strings.Contains(text, "Planning van de dakkapel") {
		t.Errorf("the inbox lacks the sample message: status %d\n%s", status, text)
	}
}

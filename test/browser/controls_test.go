package browser

import (
	"cmp"
	"maps"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/htmlform"
	"bsmtpd/test/tier"
)

// privateDemo starts a demo server that a test may change. It also has the support user sam, and a password for smith.
func privateDemo(t *testing.T) *fixture {
	t.Helper()
	fx := &fixture{}
	if err := fx.startDemo(harness.Program(t)); err != nil {
		t.Fatal(err)
	}
	fx.addLogin(t, "support", "sam", "user", "add", "--role", "support")
	fx.addLogin(t, "customer", "smith", "account", "password")
	return fx
}

var (
	tagRE = regexp.MustCompile(`<[^>]*>`)

	// endsSessionRE matches the forms that could end the sessions of the test.
	endsSessionRE = regexp.MustCompile(`^/(logout|login|me/|people/)|/sessions/|/(remove|rotate|factor)$`)
)

// Every user follows every link, and submits every form that they are offered with each of its buttons.
func TestEveryOfferedControlWorks(t *testing.T) {
	tier.Integration(t)
	if *screenshotDir != "" {
		t.Skip("this run only takes screenshots")
	}
	t.Parallel()
	fx := privateDemo(t)
	type visit struct {
		s     *httpSession
		path  string
		forms []htmlform.Form
	}
	var visits []visit // all pages are read before any is changed
	for _, user := range []struct{ name, start string }{
		{"anna", "/"}, {"sam", "/"}, {"sam", "/as/smith/"}, {"netwerkhulp", "/"}, {"emma@smith.example", "/"}, {"smith", "/"}, {"jansen", "/"}, {"marloes", "/"},
	} {
		s := newHTTPSession(t, fx, user.name)
		if user.start != "/" {
			s.request("POST", "/customers/smith/visit", nil)
		}
		pages, _ := s.crawl(user.start)
		for _, path := range pages {
			text := s.sources[path]
			isCustomerPage := strings.Contains(text, `<body class="customer"`)
			if isCustomerPage && strings.Contains(tagRE.ReplaceAllString(text, ""), "emma_smith") {
				t.Errorf("%s sees the internal login of a mailbox on %s", s.name, path)
			}
			visits = append(visits, visit{s, path, htmlform.Parse(text)})
		}
	}
	tried := map[string]bool{}
	for _, v := range visits {
		for _, f := range v.forms {
			if problem := enterProblem(f); problem != "" {
				t.Errorf("%s, %s, form %s: %s", v.s.name, v.path, f.Action, problem)
			}
			for _, button := range f.Buttons {
				button.Action = cmp.Or(button.Action, strings.Split(v.path, "?")[0])
				kind := v.s.name + pageKindOf(t, button.Action) + button.Name + idRE.ReplaceAllString("/"+button.Value, "")
				if !tried[kind] && !button.Disabled && !endsSessionRE.MatchString(button.Action) {
					tried[kind] = true
					v.s.press(f, button)
				}
			}
		}
	}
	if len(tried) < 100 {
		t.Errorf("only %d buttons were pressed", len(tried))
	}
}

// enterProblem says what is wrong with pressing Enter in a form, or returns "".
func enterProblem(f htmlform.Form) string {
	if !f.HasInput {
		return ""
	}
	if !slices.ContainsFunc(f.Buttons, func(b htmlform.Button) bool { return !b.Disabled }) {
		if f.Method == http.MethodGet && len(f.Values) == 1 { // a search field
			return ""
		}
		return "it has fields but no button"
	}
	first := f.Buttons[0]
	main := slices.IndexFunc(f.Buttons, func(b htmlform.Button) bool { return strings.Contains(b.Class, "main") })
	switch {
	case first.Disabled:
	case first.InRow && main != 0:
		return "Enter presses a row's button"
	case main >= 0 && f.Buttons[main].Value == "send":
		if main == 0 {
			return "Enter sends mail"
		}
	case main > 0 && (first.Name != f.Buttons[main].Name || first.Action != f.Buttons[main].Action):
		return "Enter does not press the main button"
	case main < 0 && len(f.Buttons) > 1:
		return "Enter presses one of several buttons"
	}
	return ""
}

// press submits a form with the given button. The user's role must permit that, and a reload must not repeat a change.
func (s *httpSession) press(f htmlform.Form, button htmlform.Button) {
	s.t.Helper()
	values := maps.Clone(f.Values)
	if button.Name != "" {
		values.Set(button.Name, button.Value)
	}
	path := button.Action
	if button.Method == http.MethodGet {
		path += "?" + values.Encode()
	}
	status, text, _ := s.request(button.Method, path, values)
	if status == http.StatusForbidden || status == http.StatusMethodNotAllowed || status == http.StatusInternalServerError {
		s.t.Errorf("%s is offered %s %s with %v: %d %s", s.name, button.Method, path, values, status, tagRE.ReplaceAllString(text, ""))
	}
	if status != http.StatusOK || button.Method != http.MethodPost {
		return
	}
	before := s.fx.cli(s.t, "audit", "list", "--limit", "1")
	s.request(button.Method, path, values)
	after := s.fx.cli(s.t, "audit", "list", "--limit", "1")
	if after != before && !strings.Contains(after, "message open") { // each view is audited
		s.t.Errorf("%s reloads the result of %s, which repeats it: %s", s.name, path, after)
	}
}

package portal_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
)

// The portal picks the field to mark by the words in the API's error.
func TestAPIErrorsMarkTheirField(t *testing.T) {
	t.Parallel()
	h := build(t, nil)
	h.customer("jansen")
	b := h.browser().logIn("olga", h.person("olga", "operator"))
	const at = "/customers/jansen"
	for _, c := range [][3]string{
		{"/customers/new", "login=jansen", "login"}, {"/customers/new", "login=a+b", "login"}, {"/customers/new", "login=piet&address=x", "address"},
		{"/customers/new", "login=piet&route=a+b", "route"}, {"/customers/new", "login=piet&contact=x", "contact"}, {"/customers/new", "login=piet&quota=x", "quota"},
		{at + "/change", "alias=a..b", "alias"}, {at + "/change", "address=x", "address"}, {at + "/change", "contact=x", "contact"}, {at + "/route", "route=a+b", "route"},
		{at + "/domains/new", "domain=jansen.example", "domain"}, {at + "/domains/new", "domain=a..b", "domain"}, {at + "/domains/new", "domain=b.example&route=a+b", "route"},
		{at + "/domains/jansen.example/kind", "kind=box&addresses=a..b", "addresses"}, {at + "/domains/jansen.example/ages", "max_age=x", "max_age"},
		{"/sessions/trace", "for=5s&account=nobody", "account"}, {"/sessions/trace", "for=5s&client=x", "client"},
		{"/rules/new", "action=hold&client=x&reason=test", "client"},
	} {
		form, _ := url.ParseQuery(c[1])
		if b.do(http.MethodPost, c[0], form); !strings.Contains(b.text, `<span class="error" id="`+c[2]+`-hint">`) {
			t.Errorf("%s with %s does not mark %s: %s", c[0], c[1], c[2], space.ReplaceAllString(tag.ReplaceAllString(b.text, " "), " "))
		}
	}
}

package portal_test

import (
	"net/http"
	"net/url"
	"strings"
	"testing"
)

// The portal marks the input for the field that the API error names.
func TestAPIErrorsMarkTheirField(t *testing.T) {
	t.Parallel()
	fx := startNode(t, nil)
	fx.addCustomer("jansen")
	b := fx.newBrowser().logIn("olga", fx.addUser("olga", "operator"))
	const base = "/customers/jansen"
	for _, c := range [][3]string{
		{"/new-customer", "login=jansen", "login"}, {"/new-customer", "login=a+b", "login"}, {"/new-customer", "login=piet&address=x", "address"},
		{"/new-customer", "login=piet&route=a+b", "route"}, {"/new-customer", "login=piet&contact=x", "contact"}, {"/new-customer", "login=piet&quota=x", "quota"},
		{base + "/change", "alias=a..b", "alias"}, {base + "/change", "address=x", "address"}, {base + "/change", "contact=x", "contact"}, {base + "/route", "route=a+b", "route"},
		{base + "/domains/new", "domain=jansen.example", "domain"}, {base + "/domains/new", "domain=a..b", "domain"}, {base + "/domains/new", "domain=b.example&route=a+b", "route"},
		{base + "/domains/jansen.example/kind", "kind=box&addresses=a..b", "addresses"}, {base + "/domains/jansen.example/ages", "max_age=x", "max_age"},
		{"/sessions/trace", "for=5s&account=nobody", "account"}, {"/sessions/trace", "for=5s&client=x", "client"},
		{base + "/change", "fallback=a+b", "fallback"}, {base + "/change", "networks=x", "networks"}, {base + "/change", "mailboxes=&send-as=a..b", "send-as"},
		{base + "/change", "mailboxes=x", "mailboxes"}, {base + "/change", "mailboxes=-1", "mailboxes"}, {base + "/change", "mailboxes=&space=x", "space"},
		{"/rules/new", "action=hold&client=x&reason=test", "client"},
	} {
		form, _ := url.ParseQuery(c[1])
		if b.do(http.MethodPost, c[0], form); !strings.Contains(b.body, `<span class="error" id="`+c[2]+`-hint">`) {
			t.Errorf("%s with %s does not mark %s: %s", c[0], c[1], c[2], spacePattern.ReplaceAllString(tagPattern.ReplaceAllString(b.body, " "), " "))
		}
	}
}

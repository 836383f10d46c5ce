package portal_test

import (
	"errors"
	"io"
	"net"
	"regexp"
	"strings"
	"testing"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/harness"
)

// serveRoute calls serve for each connection to the returned address, until the test ends.
func serveRoute(t *testing.T, serve func(net.Conn)) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() { defer c.Close(); serve(c) }()
		}
	}()
	return l.Addr().String()
}

// mxFinding matches the result of the MX check, whose lookup is refused too because the node has no resolver.
var mxFinding = regexp.MustCompile(`[^<>]*\bMX\b[^<>]*`)

func TestCustomerPageShowsEachFailureOnce(t *testing.T) {
	t.Parallel()
	fx := startNode(t, nil)
	b := fx.newBrowser().logIn("olga", fx.addUser("olga", "operator"))
	rude := serveRoute(t, func(c net.Conn) { io.WriteString(c, "554 5.7.1 go away\r\n") })
	plain := serveRoute(t, func(c net.Conn) { new(harness.SMTPSink).Serve(c) })
	for login, test := range map[mail.Login]struct {
		routes []string
		counts map[string]int
	}{
		"refused":  {[]string{"127.0.0.1:2"}, map[string]int{"connection refused": 1}},
		"greeting": {[]string{rude}, map[string]int{"go away": 1}},
		"tls":      {[]string{plain + "/require"}, map[string]int{"the server does not offer STARTTLS": 1}},
		"unlike":   {[]string{"127.0.0.1:2", rude}, map[string]int{"connection refused": 1, "go away": 1}},
		"alike":    {[]string{"127.0.0.1:2", "127.0.0.1:3", "127.0.0.1:4"}, map[string]int{"connection refused": 3}},
	} {
		fx.must(fx.admin.AddAccount(t.Context(), wire.Account{Login: login}))
		for i, route := range test.routes {
			domain := string(login) + strings.Repeat("x", i) + ".example"
			fx.must(fx.admin.AddDomain(t.Context(), wire.Domain{Name: mail.Domain(domain), Login: login, Route: route}))
			fx.sendMailTo("postmaster@" + domain)
		}
		harness.Retry(t, "the routes have failed", func() error { return fx.checkRoutesFailed(login) })
		for _, query := range []string{"", "?live=1"} {
			path := "/customers/" + string(login)
			b.get(path+query).wantPage(path, "Retry now")
			page := mxFinding.ReplaceAllString(b.body, "")
			for text, want := range test.counts {
				if got := strings.Count(page, text); got != want {
					t.Errorf("%s%s shows %q %d times, want %d", path, query, text, got, want)
				}
			}
			if !strings.Contains(b.extract(`<div class="note wrong">`, "</div>"), "Retry now") {
				t.Errorf("%s%s has no button beside the first error", path, query)
			}
		}
	}
}

func TestCustomerPageShowsATimeoutOnce(t *testing.T) {
	t.Parallel()
	fx := startNode(t, map[string]string{"delivery.greeting_timeout": "1s", "api.probe_timeout": "1s"})
	silent := serveRoute(t, func(c net.Conn) { io.Copy(io.Discard, c) })
	fx.must(fx.admin.AddAccount(t.Context(), wire.Account{Login: "slow", Route: silent}))
	fx.must(fx.admin.AddDomain(t.Context(), wire.Domain{Name: "slow.example", Login: "slow"}))
	fx.sendMailTo("postmaster@slow.example")
	b := fx.newBrowser().logIn("olga", fx.addUser("olga", "operator"))
	harness.Retry(t, "the route has failed", func() error { return fx.checkRoutesFailed("slow") })
	page := mxFinding.ReplaceAllString(b.get("/customers/slow?live=1").body, "")
	if got := strings.Count(page, "timed out"); got != 1 {
		t.Errorf("the timeout is shown %d times:\n%s", got, page)
	}
}

// checkRoutesFailed returns an error unless each of an account's routes waits after a failure of its own.
func (fx *nodeFixture) checkRoutesFailed(login mail.Login) error {
	diagnosis, err := fx.admin.ExplainTo(fx.t.Context(), login, "en", false, false)
	seen := map[string]bool{"": true}
	for _, r := range diagnosis.Routes {
		if r.State != wire.RouteWaiting {
			return errors.New(r.Route + " is " + r.State)
		}
		if seen[r.LastReply] {
			fx.must(fx.admin.RetryQueue(fx.t.Context(), "account/"+string(login)))
			return errors.New(r.Route + " has not been tried")
		}
		seen[r.LastReply] = true
	}
	return err
}

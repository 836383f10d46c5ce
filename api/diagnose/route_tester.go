package diagnose

import (
	"context"
	"crypto/x509"
	_ "embed"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/replyclass"
	"bsmtpd/mail/smtpclient"
)

//go:embed route_en.txt
var routeEN string

//go:embed route_nl.txt
var routeNL string

// Timeouts for a route test. Some servers delay their greeting for unknown clients.
const (
	routeTestTimeout    = 30 * time.Second // for the whole test
	routeConnectTimeout = 10 * time.Second // per connection attempt or DNS lookup
	routeReplyTimeout   = 15 * time.Second // per reply
)

// routeTester connects to a route as a push would and checks whether the server accepts recipients in the
// customer's domains. It sends no mail.
type routeTester struct {
	h       *RouteHandler
	acct    *directory.Account
	route   nexthop.Route
	guard   *smtpclient.RouteGuard // nil for a route set by an operator
	release func()
	locale  string
	catalog i18n.Catalog
	sources string
	checks  []wire.Check
}

func (h *RouteHandler) newRouteTester(ctx context.Context, locale string, acct *directory.Account, d *directory.Domain) (*routeTester, error) {
	t := &routeTester{h: h, acct: acct, route: directory.RouteOf(acct, d), release: func() {},
		locale: locale, catalog: i18n.Parse(routeEN), checks: []wire.Check{}}
	if locale == string(directory.LocaleNL) {
		t.catalog = i18n.Parse(routeNL)
	}
	addrs, _, _, err := h.Addresses.PushSources(ctx)
	if err != nil {
		return nil, err
	}
	var sources []string
	for _, a := range addrs {
		sources = append(sources, a.String())
	}
	if t.sources = strings.Join(sources, ", "); t.sources == "" {
		t.sources = h.Hostname
	}
	byCustomer := endpoint.CallerOf(ctx).Account != ""
	if byCustomer || directory.IsCustomerRoute(acct, d) {
		if t.guard, err = h.Addresses.NewRouteGuard(ctx, acct, h.Addresses.OwnAddresses); err != nil {
			return nil, err
		}
	}
	if byCustomer {
		t.release, err = h.limiter.acquire(acct.Login, time.Now())
	}
	return t, err
}

// addCheck appends a check whose finding and advice are the catalog texts for key and adviceKey. args are pairs of
// placeholder names and values.
func (t *routeTester) addCheck(name string, v wire.Verdict, key, adviceKey string, args ...any) {
	args = append(args, "route", t.route.String(), "host", t.route.Host, "port", fmt.Sprint(t.route.Port), "sources", t.sources)
	c := wire.Check{Name: name, Verdict: v}
	c.Found, _ = t.catalog.Translate(key, args...)
	if v != wire.OK {
		c.Advice, _ = t.catalog.Translate(adviceKey+"-do", args...)
	}
	t.checks = append(t.checks, c)
}

// addFailure appends a check whose finding quotes an error as {detail}.
func (t *routeTester) addFailure(name string, v wire.Verdict, key, detail string, info fault.Info, args ...any) {
	failure := queues.FailureToWire(info)
	t.addCheck(name, v, key, key, append(args, "detail", i18n.Diagnostic(t.locale, detail, string(failure)))...)
	t.checks[len(t.checks)-1].Failure = failure
}

func (t *routeTester) run(ctx context.Context, domains []string) {
	defer t.release()
	ctx, cancel := context.WithTimeout(ctx, routeTestTimeout)
	defer cancel()
	if !t.checkAddress(ctx) {
		return
	}
	if c := t.connect(ctx); c != nil {
		defer c.Quit()
		t.checkDomains(c, domains)
		if slices.ContainsFunc(t.checks, func(c wire.Check) bool { return c.Verdict == wire.Bad }) {
			t.checkClientCert()
		}
	}
}

// checkClientCert warns about a client certificate that is not valid for client authentication. It explains failures
// for which the server gives another reason or none.
func (t *routeTester) checkClientCert() {
	if get := t.h.Addresses.ClientCert; get != nil && smtpclient.ForbidsClientAuth(get(t.route.ClientCert)) {
		t.addCheck("certificate", wire.Warn, "cert-usage", "cert-usage")
	}
}

// checkAddress resolves the route and checks it against the guard before any connection is made. It reports whether
// the test can continue.
func (t *routeTester) checkAddress(ctx context.Context) bool {
	const name = "address"
	if t.route.Host == "" {
		t.addCheck(name, wire.Bad, "no-route", "no-route")
		return false
	}
	if t.guard != nil && t.guard.BlocksPort(t.route.Port) {
		t.addCheck(name, wire.Bad, "port", "port")
		return false
	}
	dnsCtx, cancel := context.WithTimeout(ctx, routeConnectTimeout)
	defer cancel()
	addrs, err := t.h.Addresses.ResolveRoute(dnsCtx, t.acct.Login, t.route)
	if err != nil {
		key := "no-name"
		info := smtpclient.FaultOf(err)
		if info.Cause.IsDynamicAddress() {
			key = info.Cause.String()
		}
		t.addFailure(name, wire.Bad, key, causeText(err), info)
		return false
	}
	var texts []string
	for _, a := range addrs {
		if t.guard != nil && t.guard.Blocks(a) {
			t.reportBlocked(name, a)
			return false
		}
		texts = append(texts, a.String())
	}
	if _, err := netip.ParseAddr(t.route.Host); err != nil {
		t.addCheck(name, wire.OK, "address", "", "address", strings.Join(texts, ", "))
	}
	return true
}

// reportBlocked adds a check that explains why the guard blocks an address and which one to use instead. The usual
// mistake is to enter the server's private LAN address.
func (t *routeTester) reportBlocked(name string, a netip.Addr) {
	key, adviceKey, publicIP := "forbidden-address", "forbidden-address", ""
	if a = a.Unmap(); a.IsPrivate() || a.IsLinkLocalUnicast() {
		key, adviceKey = "private", "private"
		for _, addr := range t.guard.Customer {
			if smtpclient.IsAllowedAddr(addr, nil) && publicIP == "" {
				adviceKey, publicIP = "private-line", addr.String()
			}
		}
	}
	t.addCheck(name, wire.Bad, key, adviceKey, "address", a.String(), "line", publicIP)
}

// causeText returns the text of the error that err wraps, which omits the name or address.
func causeText(err error) string {
	if cause := errors.Unwrap(err); cause != nil {
		return cause.Error()
	}
	return err.Error()
}

// connect opens an SMTP session and adds a check with the result. It returns nil on failure.
func (t *routeTester) connect(ctx context.Context) *smtpclient.Conn {
	const name = "server"
	conn, failure := t.dial(ctx, t.route)
	if failure == nil {
		t.addCheck(name, wire.OK, "server", "", "remote", conn.Remote.String(), "detail", smtpclient.Printable(conn.Banner, smtpclient.MaxReplyText))
		t.suggestPin(leafOf(conn.Certificates))
		return conn
	}
	remote, reason := failure.Remote, failure.Error()
	if remote == "" {
		remote = t.route.String()
	}
	info := failure.Fault()
	if info.Cause.IsDialFailure() {
		reason = causeText(failure.Err)
	}
	cause, cert := info.RepairCause(), leafOf(failure.Certificates)
	if cause == fault.None && failure.Host != "" && failure.Greeting == "" && t.hasImplicitTLS(ctx) {
		cause = fault.TLSPort
	}
	fixed := correctRoute(t.route, cause, cert)
	fail := func(key string, args ...any) {
		t.addFailure(name, wire.Bad, key, reason, info, append(args, "remote", remote, "fixed", fixed)...)
	}
	switch {
	case cause == fault.TLSFailed:
		fail(cause.String())
		t.checkClientCert()
	case cause != fault.None:
		fail(cause.String())
	case mayBeLMTP(failure):
		fixed.LMTP = true
		fail("not-smtp", "detail", failure.Greeting)
	case failure.Loop:
		fail("loop")
	case errors.Is(failure.Err, smtpclient.ErrInternalRoute):
		t.addCheck(name, wire.Bad, "forbidden-address", "forbidden-address", "address", remote)
	case failure.Unreachable && info.Cause == fault.Closed:
		fail("closed")
	case failure.Reply.Code != 0:
		fail("session-refused")
		t.checkClientCert()
	default:
		fail("silent")
	}
	if cause != fault.Unverified {
		t.suggestPin(cert)
	}
	return nil
}

// mayBeLMTP reports whether a failed SMTP session suggests an LMTP server. Such a server knows neither EHLO nor HELO.
// Dovecot on this machine has this server's name, so it is taken for a loop before that shows.
func mayBeLMTP(failure *smtpclient.ConnectError) bool {
	return failure.Reply.Code == 500 && strings.HasPrefix(failure.Greeting, "2") || failure.Loop && strings.Contains(failure.Banner, "Dovecot")
}

// dial connects to the route under test, or to a variant of it.
func (t *routeTester) dial(ctx context.Context, r nexthop.Route) (*smtpclient.Conn, *smtpclient.ConnectError) {
	c := t.h.Addresses.PushClient(ctx, routeConnectTimeout, routeReplyTimeout)
	if t.guard != nil {
		c.Host.Net = t.guard.Wrap(c.Host.Net)
	}
	target := smtpclient.RouteTarget(r)
	target.Account = t.acct.Login
	return c.Connect(ctx, target)
}

// hasImplicitTLS reports whether a server that sent no banner is waiting for a TLS handshake. It does not log in.
func (t *routeTester) hasImplicitTLS(ctx context.Context) bool {
	r := t.route
	if r.ImplicitTLS {
		return false
	}
	r.ImplicitTLS, r.User, r.Password = true, "", ""
	conn, failure := t.dial(ctx, r)
	if failure != nil {
		return len(failure.Certificates) > 0
	}
	conn.Quit()
	return true
}

// suggestPin adds a check that shows the route with a pin for the server's certificate, unless it has pins. cert may
// be nil.
func (t *routeTester) suggestPin(cert *x509.Certificate) {
	if cert != nil && t.route.Pins == "" {
		t.addCheck("certificate", wire.OK, "pin", "", "fixed", correctRoute(t.route, fault.PinMismatch, cert).String())
	}
}

// checkDomains tests whether the server accepts mail for each domain or address. It uses one transaction for
// each, because some servers allow only one recipient for the null sender.
func (t *routeTester) checkDomains(c *smtpclient.Conn, domains []string) {
	if len(domains) == 0 {
		t.addCheck("domain", wire.Skipped, "none", "none")
	}
	for i, d := range domains {
		if i == maxCheckedDomains {
			key := "more"
			if strings.Contains(d, "@") {
				key = "more-addresses"
			}
			t.addCheck("domain", wire.Skipped, key, key, "count", fmt.Sprint(len(domains)-i))
			return
		}
		stage := replyclass.Mail
		resp, err := c.Command("MAIL FROM:<>")
		if err == nil && resp.Positive() {
			stage = replyclass.Rcpt
			to := d
			if !strings.Contains(d, "@") {
				to = "postmaster@" + d
			}
			resp, err = c.Command("RCPT TO:<" + to + ">")
		}
		if err != nil {
			t.addFailure("domain", wire.Warn, "broken", err.Error(), smtpclient.FaultOf(err), "domain", d)
			return
		}
		t.reportReply(d, stage, resp.Reply)
		if _, err := c.Command("RSET"); err != nil {
			return
		}
	}
}

func (t *routeTester) reportReply(d string, stage replyclass.Stage, r mail.Reply) {
	class := replyclass.Classify(stage, r).Class
	v, key, adviceKey := wire.Bad, "refused", "refused"
	switch {
	case r.Positive():
		v, key = wire.OK, "domain"
	case replyclass.IsRelayDenied(r): // even with a 4xx code
		key, adviceKey = "relay-denied", replyclass.RelayDenied.String()
	case r.Temporary():
		v, key, adviceKey = wire.Warn, "later", "later"
	case replyclass.IsUnknownUser(r) && strings.Contains(d, "@"):
		adviceKey = "no-user"
	case replyclass.IsUnknownUser(r) && t.route.LMTP:
		v, key, adviceKey = wire.Warn, "lmtp-postmaster", "lmtp-postmaster"
	case replyclass.IsUnknownUser(r):
		v, key, adviceKey = wire.Warn, "postmaster", "postmaster"
	case class == replyclass.RelayDenied, class == replyclass.AuthRequired, class == replyclass.TLSRequired:
		adviceKey = class.String()
	}
	t.addCheck("domain", v, key, adviceKey, "domain", d, "detail", smtpclient.Printable(r.String(), smtpclient.MaxReplyText))
}

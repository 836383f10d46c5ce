package diagnose

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"net/netip"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/topology"
	"bsmtpd/api/wire"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/mail/smtpclient"
)

//go:embed route_en.txt
var routeEN string

//go:embed route_nl.txt
var routeNL string

// Bounds of one trial. Some servers let strangers wait for their greeting.
const (
	routeTime    = 30 * time.Second // for all of it
	routeConnect = 10 * time.Second // for each address and look-up
	routeAnswer  = 15 * time.Second // for each answer
)

// routeTrial connects to a route as a push would and asks whether it takes mail for domains. No mail
// is sent.
type routeTrial struct {
	h       *RouteHandler
	acct    *directory.Account
	route   directory.Route
	fence   *smtpclient.RouteGuard // nil for an operator's route
	done    func()
	book    i18n.Catalog
	sources string
	checks  []wire.Check
}

func (h *RouteHandler) newRouteTrial(ctx context.Context, locale string, acct *directory.Account, d *directory.Domain) (*routeTrial, error) {
	t := &routeTrial{h: h, acct: acct, route: directory.RouteOf(acct, d), done: func() {}, book: i18n.Parse(routeEN), checks: []wire.Check{}}
	if locale == string(directory.LocaleNL) {
		t.book = i18n.Parse(routeNL)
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
		if t.fence, err = h.Addresses.NewRouteGuard(ctx, acct, h.Addresses.OwnAddresses); err != nil {
			return nil, err
		}
	}
	if byCustomer {
		t.done, err = h.tries.begin(acct.Login, time.Now())
	}
	return t, err
}

// found adds a check: a sentence, and what to do about it.
func (t *routeTrial) found(name string, v wire.Verdict, sentence, advice string, with ...string) {
	with = append(with, "route", t.route.String(), "host", t.route.Host, "port", fmt.Sprint(t.route.Port), "sources", t.sources)
	c := wire.Check{Name: name, Verdict: v}
	c.Found, _ = t.book.Translate(sentence, with...)
	if v != wire.OK {
		c.Advice, _ = t.book.Translate(advice+"-do", with...)
	}
	t.checks = append(t.checks, c)
}

func (t *routeTrial) run(ctx context.Context, domains []mail.Domain) {
	defer t.done()
	ctx, cancel := context.WithTimeout(ctx, routeTime)
	defer cancel()
	if !t.leadsSomewhere(ctx) {
		return
	}
	if c := t.connect(ctx); c != nil {
		defer c.Close()
		t.ask(c, domains)
		c.W.WriteString("QUIT\r\n")
		c.W.Flush()
	}
}

// leadsSomewhere looks at the route before anybody is spoken to.
func (t *routeTrial) leadsSomewhere(ctx context.Context) bool {
	const name = "address"
	if t.route.Host == "" {
		t.found(name, wire.Bad, "nowhere", "nowhere")
		return false
	}
	if t.fence != nil && t.fence.BlocksPort(t.route.Port) {
		t.found(name, wire.Bad, "port", "port")
		return false
	}
	look, cancel := context.WithTimeout(ctx, routeConnect)
	defer cancel()
	addrs, err := topology.Resolve(look, t.h.Host.DNS, t.route)
	if err != nil {
		t.found(name, wire.Bad, "no-name", "no-name", "words", plainCause(err))
		return false
	}
	var texts []string
	for _, a := range addrs {
		if t.fence != nil && t.fence.Blocks(a) {
			t.barred(name, a)
			return false
		}
		texts = append(texts, a.String())
	}
	if _, err := netip.ParseAddr(t.route.Host); err != nil {
		t.found(name, wire.OK, "address", "", "address", strings.Join(texts, ", "))
	}
	return true
}

// barred says why mail cannot go to an address, and which to give. Most who hear of it have given the one that their
// server has in their own network.
func (t *routeTrial) barred(name string, a netip.Addr) {
	inside, advice, line := "inside", "inside", ""
	if a = a.Unmap(); a.IsPrivate() || a.IsLinkLocalUnicast() {
		inside, advice = "private", "private"
		for _, his := range t.fence.Customer {
			if smtpclient.IsAllowedAddr(his, nil) && line == "" {
				advice, line = "private-line", his.String()
			}
		}
	}
	t.found(name, wire.Bad, inside, advice, "address", a.String(), "line", line)
}

// plainCause are the words of an error without those that name what was looked up.
func plainCause(err error) string {
	if cause := errors.Unwrap(err); cause != nil {
		return cause.Error()
	}
	return err.Error()
}

// connect greets the server; nil: that did not work, and a check says why.
func (t *routeTrial) connect(ctx context.Context) *smtpclient.Conn {
	const name = "server"
	h := t.h.Host
	if t.fence != nil {
		h.Net = t.fence.Wrap(h.Net)
	}
	c := smtpclient.Client{Host: h, Self: &smtpclient.Identity{Hostname: t.h.Hostname}, Sources: smtpclient.NewSources(t.h.Sources()),
		ConnectTimeout: routeConnect, GreetingTimeout: routeAnswer, ConnContext: ctx}
	conn, ref := c.Connect(ctx, smtpclient.Target{Name: t.route.String(), Hosts: []string{t.route.Host}, Port: t.route.Port, TLS: smtpclient.TLSPolicy(t.route.TLS)})
	if ref == nil {
		t.found(name, wire.OK, "server", "", "remote", conn.Remote.String(), "words", smtpclient.Printable(conn.Banner, smtpclient.MaxReplyText))
		return conn
	}
	remote, words := ref.Remote, ref.Error()
	if remote == "" {
		remote = t.route.String()
	}
	words = strings.TrimPrefix(words, "connect to "+ref.Remote+": ")
	says := func(sentence string) { t.found(name, wire.Bad, sentence, sentence, "remote", remote, "words", words) }
	switch {
	case ref.Loop:
		says("loop")
	case errors.Is(ref.Err, smtpclient.ErrInternalRoute):
		t.found(name, wire.Bad, "inside", "inside", "address", remote)
	case ref.Unreachable && strings.Contains(words, "refused"):
		says("closed")
	case ref.Reply.Code != 0:
		says("unwilling")
	default:
		says("silent")
	}
	return nil
}

// ask finds out for which domains the server takes mail. Each gets a transaction of its own: some
// servers take one recipient only from the empty sender.
func (t *routeTrial) ask(c *smtpclient.Conn, domains []mail.Domain) {
	if len(domains) == 0 {
		t.found("domain", wire.Skipped, "none", "none")
	}
	for i, d := range domains {
		if i == maxCheckedDomains {
			t.found("domain", wire.Skipped, "more", "more", "count", fmt.Sprint(len(domains)-i))
			return
		}
		stage := replyclass.Mail
		a, err := c.Command("MAIL FROM:<>")
		if err == nil && a.Positive() {
			stage = replyclass.Rcpt
			a, err = c.Command("RCPT TO:<postmaster@" + string(d) + ">")
		}
		if err != nil {
			t.found("domain", wire.Warn, "broken", "broken", "domain", string(d), "words", err.Error())
			return
		}
		t.judge(d, stage, a.Reply)
		if _, err := c.Command("RSET"); err != nil {
			return
		}
	}
}

func (t *routeTrial) judge(d mail.Domain, stage replyclass.Stage, r mail.Reply) {
	about, _ := replyclass.Rejection{Stage: stage, Reply: r}.Classify()
	v, sentence, advice := wire.Bad, "refused", "refused"
	switch {
	case r.Positive():
		v, sentence = wire.OK, "domain"
	case replyclass.IsRelayDenied(r): // also with a code for now
		sentence, advice = "stranger", replyclass.RelayDenied.String()
	case r.Temporary():
		v, sentence, advice = wire.Warn, "later", "later"
	case replyclass.IsUnknownUser(r):
		v, sentence, advice = wire.Warn, "postmaster", "postmaster"
	case about == replyclass.RelayDenied, about == replyclass.AuthRequired, about == replyclass.TLSRequired:
		advice = about.String()
	}
	t.found("domain", v, sentence, advice, "domain", string(d), "words", smtpclient.Printable(r.String(), smtpclient.MaxReplyText))
}

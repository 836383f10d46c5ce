package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/mail/nexthop"
)

// outbound translates Postfix's delivery to remote domains. bsmtpd's equivalent is in its configuration file, which the
// command cannot change. Relay networks and forwards are therefore withheld while an unaccepted problem would weaken
// the TLS of their mail.
type outbound struct {
	cfg       *postfix.Config
	router    *router
	domains   map[string]*Domain
	isHosted  func(key string) bool
	smarthost nexthop.Route // the server's

	settings    []Setting
	transport   transport
	withheld    string                    // the problem that concerns all outbound mail, if any
	withheldTLS map[*postfix.Entry]string // the problems that concern the mail for an entry of a table
	unreachable map[*postfix.Entry]bool   // the transports that bsmtpd cannot replace, or not yet
}

// anyRemoteDomain stands for the domains that have no entries of their own.
const anyRemoteDomain = "*.invalid"

// untilAccepted ends the text of a problem that withholds outbound mail.
const untilAccepted = "relay networks and forwards that need it are left out"

// plan finds the smarthost, and reports the transports and TLS policies of remote domains.
func (o *outbound) plan(ctx context.Context) {
	o.transport, o.withheldTLS, o.unreachable = o.router.transport(anyRemoteDomain, classRemote), map[*postfix.Entry]string{}, map[*postfix.Entry]bool{}
	t := o.transport
	h, err := o.firstHop(ctx, t, anyRemoteDomain)
	o.checkDefaultHop(h, err)
	if err == nil && t.nexthop != "" {
		o.planSmarthost(h, t)
	} else if err == nil && h.WithPort().Port != nexthop.PortSMTP {
		o.settings = append(o.settings, Setting{"delivery.outbound_port", fmt.Sprint(h.Port), newSMTPClient(t).at("tcp_port")})
	}
	for e := range o.router.transports.All() {
		if !o.router.used[e] && e.Key != "*" {
			o.reportTransport(ctx, e, h)
		}
	}
	if c := newSMTPClient(t); err == nil && t.nexthop == "" {
		for e := range c.Maps("smtp_tls_policy_maps").All() {
			if !o.router.used[e] && !strings.ContainsAny(e.Key, "[:") && !o.isHosted(e.Key) && c.policy(e.Key).isMandatory() {
				o.withholdTLS(e, "mail to %s requires TLS; add its MX hosts to delivery.always_tls or a route to delivery.smarthost_rules", e.Key)
			}
		}
	}
}

// checkDefaultHop reports how the server's outbound mail differs from the result of firstHop for the default transport.
func (o *outbound) checkDefaultHop(h hop, err error) {
	t := o.transport
	problem := func(at postfix.Position, name, format string, args ...any) {
		if !o.cfg.Problemf(at, name, format+"; until then, "+untilAccepted, args...) {
			o.withheld = name
		}
	}
	if t.service.Command == "error" || t.service.Command == "discard" {
		problem(t.source, "route:outbound", "Postfix sends no outbound mail, but bsmtpd does; accept this problem to allow it")
		return
	}
	if err != nil {
		problem(t.source, "route:outbound", "the transport of outbound mail is not translated, because %v; set delivery.smarthost if you need one, and accept this problem", err)
		return
	}
	if h.gap != nil {
		problem(h.gap.Position, h.gap.group+":outbound", "the delivery of outbound mail is not exact, because %s; see the settings in the section delivery, and accept this problem", h.gap.reason)
	}
	switch policy := newSMTPClient(t).policy(anyRemoteDomain); {
	case t.nexthop == "" && policy.level == "dane":
		o.cfg.Notef(policy.Position, "bsmtpd uses DANE only with a validating resolver on its own host; see delivery.resolver")
	case !isWeaker(o.smarthost, h.Route):
	case t.nexthop == "":
		problem(policy.Position, "tls:outbound", "bsmtpd cannot require TLS from all MX hosts; see delivery.always_tls and delivery.smarthost, and accept this problem")
	default:
		problem(t.source, "tls:outbound", "outbound mail requires TLS; on every node, apply the configure lines for delivery.smarthost (%s) and reload, then repeat this command", h)
	}
	for _, param := range []string{"transport_maps", "sender_dependent_default_transport_maps", "sender_dependent_relayhost_maps"} {
		isUntranslated := o.cfg.Value(param) != ""
		if param == "transport_maps" {
			isUntranslated = slices.ContainsFunc(o.router.transports, func(t *postfix.Table) bool { return t.Unreadable })
		}
		if isUntranslated && !requiresTLS(o.smarthost) && o.mayRequireTLS() {
			problem(o.cfg.Position(param), "tls:"+param, "%s is not translated, and may select a transport that requires TLS; see delivery.smarthost_rules, and accept this problem", param)
		}
	}
}

// mayRequireTLS reports whether any SMTP transport may require TLS.
func (o *outbound) mayRequireTLS() bool {
	return slices.ContainsFunc(o.cfg.Services(), func(s postfix.Service) bool {
		c := newSMTPClient(transport{service: s})
		return s.Command == "smtp" && (c.value("tls_policy_maps")+c.value("tls_per_site") != "" || c.policy(anyRemoteDomain).isMandatory())
	})
}

// firstHop returns the first next hop of a transport for a remote domain. If the transport uses the domain's MX
// records, only the options of the route are meaningful.
func (o *outbound) firstHop(ctx context.Context, t transport, domain string) (hop, error) {
	if t.service.Command != "smtp" {
		return hop{}, fmt.Errorf("transport %q is not an SMTP client in master.cf", t.service.Name)
	}
	c := newSMTPClient(t)
	if t.nexthop == "" {
		route, _, err := c.parseNexthop("mx.invalid")
		return c.newHop(route, domain, route.Host), err
	}
	t.uncertain = false // the table has its own problem
	hops, err := o.router.hops(ctx, "", t)
	if err != nil {
		return hop{}, err
	}
	if len(hops) > 1 || c.value("fallback_relay") != "" {
		o.cfg.Notef(t.source, "a smarthost has no fallback, so only %s is used", hops[0])
	}
	return hops[0], nil
}

func (o *outbound) planSmarthost(route hop, t transport) {
	if o.smarthost.WithPort() == route.WithPort().WithoutPassword() {
		return
	}
	o.settings = append(o.settings, Setting{"delivery.smarthost", route.String(), t.source})
	if route.User != "" {
		o.settings = append(o.settings, Setting{"delivery.smarthost_password_file", "a file with that user's password", newSMTPClient(t).at("sasl_password_maps")})
	}
}

// reportTransport reports an entry of transport_maps that no migrated domain uses. usual is the default next hop.
func (o *outbound) reportTransport(ctx context.Context, e *postfix.Entry, usual hop) {
	name := "transport:" + e.Key
	_, domain, isAddress := postfix.SplitAddress(e.Key)
	if !isAddress {
		domain = e.Key
	}
	t := o.router.parseTransport(e.Value, e.Position, o.router.defaultTransport(classRemote))
	if o.isHosted(domain) {
		if d := o.domains[domain]; isAddress && (t.service.Command != "local" || d != nil && !d.usesLocal) {
			o.cfg.Problemf(e.Position, name, "the transport of %s is not translated; for an SMTP or LMTP server, "+
				"see \"bsmtpd domain route add --help\"", e.Key)
		} else {
			o.cfg.Notef(e.Position, "the transport of %s is not translated, because no migrated domain uses it", e.Key)
		}
		return
	}
	h, err := o.firstHop(ctx, t, domain)
	route := h.String()
	if t.nexthop == "" {
		route = "direct"
	}
	switch {
	case err == nil && h.Route == usual.Route && (h.gap == nil) == (usual.gap == nil): // as for a transport that only limits the rate
	case err != nil || isAddress:
		o.unreachable[e] = true
		o.cfg.Problemf(e.Position, name, "the transport of %s is not translated, because %v", e.Key, cmp.Or(err, errors.New("its domain is not migrated")))
	case t.nexthop == "" && (requiresTLS(h.Route) || h.gap != nil):
		o.withholdTLS(e, "mail to %s requires TLS; add its MX hosts to delivery.always_tls or a route to delivery.smarthost_rules", e.Key)
	case requiresTLS(h.Route) || h.gap != nil:
		o.withholdTLS(e, "mail to %s requires TLS; add {route: %q, domains: [%s]} to delivery.smarthost_rules", e.Key, route, strings.TrimPrefix(e.Key, "."))
	default:
		o.unreachable[e] = !o.cfg.Problemf(e.Position, name, "the transport of %s is not translated, because the domain is not migrated; "+
			"add {route: %q, domains: [%s]} to delivery.smarthost_rules, and accept this problem", e.Key, route, strings.TrimPrefix(e.Key, "."))
	}
}

// withholdTLS reports an entry that requires TLS for a remote domain.
func (o *outbound) withholdTLS(e *postfix.Entry, format string, args ...any) {
	if name := "tls:" + e.Key; !o.cfg.Problemf(e.Position, name, format+", and accept this problem; until then, "+untilAccepted, args...) {
		o.withheldTLS[e] = name
	}
}

// check returns an error if bsmtpd would not deliver to a remote address as Postfix does.
func (o *outbound) check(address string) error {
	_, domain, _ := postfix.SplitAddress(address)
	e := lookupFirst(o.router.transports, slices.Concat([]string{postfix.Normalize(address)}, o.router.keys(domain)))
	if o.unreachable[e] || e != nil && o.router.used[e] && e.Key != "*" && !o.router.parseTransport(e.Value, e.Position, o.transport).usesOwnMX() {
		return fmt.Errorf("%s needs the transport at %s (in the copied files, add its domain to relay_domains, or remove the destination or the transport)", address, e.Position)
	}
	policy := lookupFirst(o.transport.service.Maps("smtp_tls_policy_maps"), policyKeys(domain))
	if name := cmp.Or(o.withheldTLS[e], o.withheldTLS[policy], o.withheld); name != "" {
		return fmt.Errorf("mail to %s depends on the problem %s", address, name)
	}
	return nil
}

// isWithheld reports whether any outbound mail depends on an unaccepted problem.
func (o *outbound) isWithheld() bool { return o.withheld != "" || len(o.withheldTLS) > 0 }

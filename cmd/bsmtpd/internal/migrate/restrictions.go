package migrate

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
)

// restriction is an item of a restriction list; see SMTPD_ACCESS_README.
type restriction struct {
	postfix.Position
	name     string
	argument string // a table, DNS zone or server
}

func (r restriction) isAccessTable() bool { return strings.HasSuffix(r.name, "_access") }

// endsRelaying reports whether a client that reaches the restriction cannot relay.
func (r restriction) endsRelaying() bool {
	return slices.Contains([]string{"reject", "defer", "reject_unauth_destination", "defer_unauth_destination", "check_relay_domains"}, r.name)
}

// restrictionLists are the parameters that can reject mail, in the order in which Postfix applies them.
func restrictionLists() []string {
	return []string{"smtpd_client_restrictions", "smtpd_helo_restrictions", "smtpd_sender_restrictions", "smtpd_relay_restrictions",
		"smtpd_recipient_restrictions", "smtpd_data_restrictions", "smtpd_end_of_data_restrictions"}
}

// maxRestrictions limits a list with its restriction classes.
const maxRestrictions = 1000

// readRestrictions returns the restrictions in a list that can take effect, with restriction classes expanded.
func readRestrictions(cfg *postfix.Config, param string) (list []restriction) {
	words, classes := cfg.Words(param), cfg.Words("smtpd_restriction_classes")
	subject, _, _ := strings.Cut(strings.Replace(strings.TrimPrefix(param, "smtpd_"), "relay", "recipient", 1), "_")
	for i := 0; i < len(words); i++ {
		if i == maxRestrictions {
			cfg.Problemf(cfg.Position(param), param, "%s has more than %d restrictions; the rest is not read", param, maxRestrictions)
			return append(list, restriction{Position: cfg.Position(param), name: "defer"})
		}
		r, warnOnly := restriction{Position: cfg.WordPosition(param, words[i]), name: strings.ToLower(words[i])}, i > 0 && words[i-1] == "warn_if_reject"
		switch {
		case slices.Contains(classes, words[i]):
			words = slices.Insert(words, i+1, cfg.Words(words[i])...)
			continue
		case strings.Contains(r.name, ":"):
			r.name, r.argument = "check_"+subject+"_access", words[i]
		case takesArgument.MatchString(r.name) && i+1 < len(words):
			i++
			r.Position, r.argument = cfg.WordPosition(param, words[i]), words[i]
		}
		if !warnOnly && r.name != "warn_if_reject" {
			list = append(list, r)
		}
		if !warnOnly && (r.name == "permit" || r.name == "reject" || r.name == "defer") {
			break
		}
	}
	return list
}

var (
	takesArgument = regexp.MustCompile(`_access$|^check_(policy_service|address_map)$|_rbl|_rhsbl|swl_|^sleep$`)

	// permits matches the access(5) actions that accept a message. An all-numerical result is one.
	permits = regexp.MustCompile(`^(?i:OK|PERMIT\w*|RELAY)(\s|$)|^\d+$`)
	// neutral matches the actions that leave the decision to later restrictions.
	neutral = regexp.MustCompile(`^(?i:DUNNO|PREPEND|INFO|WARN)(\s|$)`)
	// rerouting matches the actions of access(5) and header_checks(5) that change where a message goes.
	rerouting = regexp.MustCompile(`^((?i)REDIRECT|BCC|FILTER)\s+(\S+)`)
)

// mayPermit reports whether an access table may have an action that accepts a message.
func mayPermit(t *postfix.Table) bool {
	results, complete := t.Results()
	return !complete || slices.ContainsFunc(results, func(e postfix.Entry) bool { return permits.MatchString(e.Value) })
}

// reportRestrictions reports the restrictions that planSenders and planNetworks do not translate.
func (p *planner) reportRestrictions() {
	for _, param := range restrictionLists() {
		permitsHosted := false
		for _, r := range p.restrictions[param] {
			switch r.name {
			case "permit_auth_destination", "check_relay_domains":
				permitsHosted = true
			case "reject", "defer":
				if !permitsHosted && len(p.Domains) > 0 {
					p.cfg.Problemf(r.Position, param, "%s ends with %s, but bsmtpd accepts mail for the domains from any client", param, r.name)
				}
			default:
				p.reportRestriction(param, r)
			}
		}
	}
	p.reportRelayPermissions(p.cfg)
}

func (p *planner) reportRestriction(param string, r restriction) {
	if r.isAccessTable() {
		p.reportRerouting(r.name, p.cfg.Peek(r.argument))
	}
	switch r.name {
	case "permit", "permit_mynetworks", "permit_sasl_authenticated", "permit_inet_interfaces", "reject_unauth_destination", "defer_unauth_destination",
		"reject_unlisted_recipient", "reject_unauth_pipelining", "check_sender_access":
	case "permit_mx_backup":
		p.cfg.Problemf(r.Position, r.name, "permit_mx_backup accepts domains that no table lists; in a copy of main.cf, add them to relay_domains and remove it")
	case "reject_plaintext_session":
		p.cfg.Problemf(r.Position, r.name, "%s is not translated; %s", r.name, inboundTLS)
	case "reject_unverified_recipient":
		if slices.ContainsFunc(p.Domains, func(d *Domain) bool { return d.Kind == directory.KindPush && d.Recipients == nil }) {
			p.cfg.Problemf(r.Position, r.name, "%s is not translated; enable the filter, and run: bsmtpd domain set DOMAIN --recipients required", r.name)
		}
	case "check_recipient_access":
		results, complete := p.cfg.Peek(r.argument).Results()
		if !complete {
			p.cfg.Table(param, r.argument) // reports why
		}
		for _, e := range results {
			if !permits.MatchString(e.Value) && !neutral.MatchString(e.Value) && !rerouting.MatchString(e.Value) {
				p.cfg.Problemf(e.Position, problemName(r.name, e.Key), "this entry of %s is not translated, so bsmtpd may accept mail that Postfix refuses", r.name)
			}
		}
	case "reject_rbl_client": // the zone may contain an access key
		p.cfg.Notef(r.Position, "%s is not translated; list the zone in filter.ask.dnsbl", r.name)
	default:
		p.cfg.Notef(r.Position, "%s: %s is not translated", param, r.name)
	}
}

// problemName returns the name of a problem about a subject, which may be empty.
func problemName(group, subject string) string { return strings.TrimSuffix(group+":"+subject, ":") }

// reportRerouting reports the actions in a table that send mail elsewhere, other than to a filter on the old server.
func (p *planner) reportRerouting(group string, t *postfix.Table) {
	results, _ := t.Results()
	for _, e := range results {
		m := rerouting.FindStringSubmatch(e.Value)
		if m != nil && (!strings.EqualFold(m[1], "FILTER") || !p.isLocalFilter(m[2])) {
			p.cfg.Problemf(e.Position, problemName(group, e.Key), "the action %s is not translated, so this mail goes only to its original recipients, by their usual route", strings.ToUpper(m[1]))
		}
	}
}

// isLocalFilter reports whether "transport:nexthop" is a content filter on the old server, which returns the mail.
func (p *planner) isLocalFilter(spec string) bool {
	return p.router.staysOnHost(p.router.parseTransport(spec, postfix.Position{}, transport{service: p.cfg.Transport("")}))
}

// reportRelayPermissions reports the restrictions that let clients relay without mynetworks or a login. cfg is the
// configuration of a listener. Relaying needs the permission of both lists.
func (p *planner) reportRelayPermissions(cfg *postfix.Config) {
	var granting []restriction
	for _, param := range []string{"smtpd_relay_restrictions", "smtpd_recipient_restrictions"} {
		list := readRestrictions(cfg, param)
		end := slices.IndexFunc(list, restriction.endsRelaying)
		if end < 0 {
			continue
		}
		list = slices.DeleteFunc(list[:end], func(r restriction) bool {
			return !strings.HasPrefix(r.name, "permit_tls_") && !(r.isAccessTable() && mayPermit(cfg.Peek(r.argument)))
		})
		if len(list) == 0 {
			return
		}
		granting = append(granting, list...)
	}
	for _, r := range granting {
		p.cfg.Problemf(r.Position, r.name, "%s can permit relaying, which is not translated; in a copy of main.cf, add those clients to mynetworks or those domains to relay_domains", r.name)
	}
}

// clientChecks returns the client tables that apply to mynetworks. refusing is a list that lets none of it relay, or "".
func (p *planner) clientChecks() (checks []restriction, refusing string) {
	for _, param := range restrictionLists() {
		for _, r := range p.restrictions[param] {
			if r.name == "permit_mynetworks" {
				break
			}
			if r.endsRelaying() {
				return nil, param
			}
			if r.name == "check_client_access" {
				checks = append(checks, r)
			}
		}
	}
	return checks, ""
}

// refusedClients returns the networks for which a client table may have an action that refuses mail.
func refusedClients(t *postfix.Table) (networks []netip.Prefix) {
	all := []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("::/0")}
	results, complete := t.Results()
	if !complete {
		return all
	}
	for _, e := range results {
		if permits.MatchString(e.Value) || neutral.MatchString(e.Value) || rerouting.MatchString(e.Value) {
			continue
		}
		if e.Key == "" { // a static table or a regular expression
			return all
		}
		if network, ok := parseAccessNetwork(e.Key); ok {
			networks = append(networks, network)
		}
	}
	return networks
}

// parseAccessNetwork is like parseNetwork, but also accepts the leading parts of an address, such as 192.0.2.
func parseAccessNetwork(key string) (netip.Prefix, bool) {
	if network, ok := parseNetwork(key); ok {
		return network, true
	}
	if octets := strings.Count(key, ".") + 1; octets < 4 {
		if addr, err := netip.ParseAddr(key + strings.Repeat(".0", 4-octets)); err == nil {
			return netip.PrefixFrom(addr, 8*octets), true
		}
	}
	addr, err := netip.ParseAddr(key + "::")
	return netip.PrefixFrom(addr, 16*(strings.Count(key, ":")+1)), err == nil
}

package migrate

import (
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
	return slices.Contains([]string{"reject", "defer", "defer_if_permit", "reject_unauth_destination", "defer_unauth_destination", "check_relay_domains"}, r.name)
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
	// alwaysPermits matches those of them that have no condition, for a client in mynetworks.
	alwaysPermits = regexp.MustCompile(`^(?i:(OK|RELAY)(\s|$)|permit(_mynetworks)?([\s,]|$))|^\d+$`)
	// significantResult matches a result, with its restriction classes, that restricts recipients or requires TLS.
	significantResult = regexp.MustCompile(`reject_plaintext_session|check_recipient_access|permit_tls_`)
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
func (a *auditor) reportRestrictions() {
	for _, param := range restrictionLists() {
		a.reportRestrictionList(param, a.restrictions[param])
	}
	a.reportRelayPermissions(a.cfg)
}

// reportRestrictionList reports a list that applies on port 25.
func (a *auditor) reportRestrictionList(param string, list []restriction) {
	permitsHosted := false
	for _, r := range list {
		switch r.name {
		case "permit_auth_destination", "check_relay_domains":
			permitsHosted = true
		case "reject", "defer", "defer_if_permit":
			if !permitsHosted && len(a.domains) > 0 {
				a.cfg.Problemf(r.Position, param, "%s ends with %s, but bsmtpd accepts mail for the domains from any client", param, r.name)
			}
		default:
			a.reportRestriction(param, r)
		}
	}
}

func (a *auditor) reportRestriction(param string, r restriction) {
	if r.isAccessTable() {
		a.reportResults(r.name, param, r.argument)
	}
	switch r.name {
	case "permit", "permit_mynetworks", "permit_sasl_authenticated", "permit_inet_interfaces", "reject_unauth_destination", "defer_unauth_destination",
		"reject_unlisted_recipient", "reject_unauth_pipelining", "check_sender_access", "check_recipient_access":
	case "permit_mx_backup":
		a.cfg.Problemf(r.Position, r.name, "permit_mx_backup accepts domains that no table lists; in a copy of main.cf, add them to relay_domains and remove it")
	case "reject_plaintext_session":
		a.cfg.Problemf(r.Position, r.name, "%s is not translated; %s", r.name, inboundTLS)
	case "reject_unverified_recipient":
		if slices.ContainsFunc(a.domains, func(d *Domain) bool { return d.Kind == directory.KindPush && d.Recipients == nil }) {
			a.cfg.Problemf(r.Position, r.name, "%s is not translated; run \"bsmtpd account set LOGIN --filtered\" and \"bsmtpd domain set DOMAIN --recipients required\"", r.name)
		}
	case "reject_rbl_client": // the zone may contain an access key
		a.cfg.Notef(r.Position, "%s is not translated; list the zone in filter.lookups.dnsbl", r.name)
	default:
		a.cfg.Notef(r.Position, "%s: %s is not translated", param, r.name)
	}
}

// problemName returns the name of a problem about a subject, which may be empty.
func problemName(group, subject string) string { return strings.TrimSuffix(group+":"+subject, ":") }

// reportResults reports the results in a table that affect routing, TLS or recipients. group is the restriction or
// parameter that uses the table.
func (a *auditor) reportResults(group, param, spec string) {
	results, complete := a.cfg.Peek(spec).Results()
	if !complete {
		a.cfg.Table(param, spec) // reports why
	}
	for _, e := range results {
		name := problemName(group, e.Key)
		switch m := rerouting.FindStringSubmatch(e.Value); {
		case m != nil && (!strings.EqualFold(m[1], "FILTER") || !a.isLocalFilter(m[2])):
			a.cfg.Problemf(e.Position, name, "the action %s is not translated, so this mail goes only to its original recipients, by their usual route", strings.ToUpper(m[1]))
		case m != nil || neutral.MatchString(e.Value):
		case significantResult.MatchString(a.withClasses(e.Value)),
			!permits.MatchString(e.Value) && (group == "check_recipient_access" || group == "check_client_access" && e.Key == "0.0.0.0/0"):
			a.cfg.Problemf(e.Position, name, "this entry of %s is not translated, so bsmtpd may accept mail that Postfix refuses", group)
		}
	}
}

// withClasses returns the result of an access table followed by the restriction classes that it leads to.
func (a *auditor) withClasses(result string) string {
	for _, word := range postfix.SplitList(result) {
		if slices.Contains(a.cfg.Words("smtpd_restriction_classes"), word) {
			for _, r := range readRestrictions(a.cfg, word) {
				result += " " + r.name
			}
		}
	}
	return result
}

// isLocalFilter reports whether "transport:nexthop" is a content filter on the old server, which returns the mail.
func (a *auditor) isLocalFilter(spec string) bool {
	t := a.router.parseTransport(spec, postfix.Position{}, transport{service: a.cfg.Transport("")})
	return slices.Contains([]string{"smtp", "lmtp", "pipe"}, t.service.Command) && a.router.staysOnHost(t)
}

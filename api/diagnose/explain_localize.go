package diagnose

import (
	"cmp"
	_ "embed"
	"slices"
	"strconv"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

//go:embed explain_en.txt
var explainEN string

//go:embed explain_nl.txt
var explainNL string

// translator adds customer-facing text to an explanation: what is wrong, that no mail is lost, and what the
// customer can do. Help desk staff also read this text to customers on the phone.
type translator struct {
	*inboundExplainer
	catalog i18n.Catalog

	locale string
}

func (e *inboundExplainer) localize(locale string) {
	if locale == "" {
		return
	}
	t := translator{e, explainCatalog(locale), locale}
	for i := range e.out.Checks {
		t.translate(&e.out.Checks[i], nil, e.routeCause)
	}
	for i := range e.out.Domains {
		d := &e.out.Domains[i]
		for j := range d.Checks {
			t.translate(&d.Checks[j], d, e.domainCauses[i][j])
		}
	}
	for i := range e.out.Routes {
		e.out.Routes[i].Says = t.routeText(&e.out.Routes[i])
	}
	if p := e.out.Progress; p != nil {
		p.Says = t.progressText(p)
	}
	e.out.Says = t.catalog["healthy"]
	for _, c := range e.out.Checks {
		if c.Verdict == e.out.Verdict && c.Verdict != wire.OK && c.Verdict != wire.Skipped {
			e.out.Says = c.Says
			break
		}
	}
}

// withText gives a check the customer-facing text with a catalog key, instead of the one for its name and verdict.
func (e *outboundExplainer) withText(c wire.Check, key string) wire.Check {
	if e.catalog == nil {
		return c
	}
	c.Says = cmp.Or(e.catalog[key], e.catalog["skip"])
	c.Do = e.catalog[key+"-do"]
	return c
}

// localize adds customer-facing text to the checks that have none. Without a locale, it only clears their quoted text.
func (e *outboundExplainer) localize(checks []wire.Check) {
	for i := range checks {
		c := &checks[i]
		switch {
		case c.Says != "":
		case c.Name == "delivery":
			*c = e.withText(*c, "delivery-bad")
		default:
			*c = e.withText(*c, "out-"+c.Name+"-"+string(c.Verdict))
		}
		isProblem := c.Verdict == wire.Warn || c.Verdict == wire.Bad
		if e.catalog == nil || !isProblem {
			c.Said = "" // already part of Found
			c.Failure = ""
		}
	}
}

// rejectionTextKey returns the catalog key for a reply that a customer's server has received.
func rejectionTextKey(r *relay.RejectionCount, v wire.Verdict, hasCase bool) string {
	code := r.Reply.Code
	switch {
	case v == wire.Bad && code == 535:
		return "out-password-bad"
	case v != wire.Warn:
	case hasCase && r.Cause() == relay.RejectedOpenCase: // an abuse case does not end automatically
		return "out-for-case-warn"
	case code == 454:
		return "out-auth-failures-warn"
	case code == 535:
		return "out-device-warn"
	case code == 450 && r.Reply.Status == mail.Status{4, 1, 2}: // the recipient domain is not in DNS, which may last for days
		return "out-no-domain-warn"
	case r.Reply.Permanent(): // the server's reputation has since been restored
		return "out-unblocked-warn"
	}
	if isRetryable(r) { // the mail stays on the customer's server and has not bounced
		return "out-deferred-" + string(v)
	}
	return "out-refused-" + string(v)
}

// outboundSummary returns a one-sentence summary of the outbound checks for the customer, or "" if locale is empty.
func outboundSummary(checks []wire.Check, worst wire.Verdict, locale string) string {
	if locale == "" {
		return ""
	}
	for _, c := range checks {
		if c.Verdict == worst && (worst == wire.Warn || worst == wire.Bad) {
			return c.Says
		}
	}
	return explainCatalog(locale)["out-healthy"]
}

func explainCatalog(locale string) i18n.Catalog {
	if locale == string(directory.LocaleNL) {
		return i18n.Parse(explainNL)
	}
	return i18n.Parse(explainEN)
}

// phrase selects the catalog text for a check and holds the values for its placeholders.
type phrase struct {
	key       string // catalog key; defaults to the check's name and verdict
	adviceKey string // catalog key for the advice; defaults to key
	age       time.Duration
	count     int          // number of messages
	quote     string       // untranslated text, such as a server's reply or an operator's reason
	failure   wire.Failure // the class of quote, if that is the result of an attempt
	domain    string

	from, to string // addresses, such as a forward's source and destination
}

// translate sets the customer-facing fields of a check: Says, Do and Said. d is the domain that was checked, or nil
// for a check of the whole account. cause is why a route check has failed.
func (t *translator) translate(c *wire.Check, d *wire.DomainCheck, cause fault.Cause) {
	p := t.phraseFor(c, d, cause)
	key := cmp.Or(p.key, c.Name+"-"+string(c.Verdict))
	args := []any{"count", strconv.Itoa(p.count), "age", t.formatAge(p.age), "waiting", t.queuedText(), "percent", strconv.Itoa(t.quotaPercent()),
		"route", t.route.Host, "former", t.formerRoute(), "now", displayRoute(t.route), "port", strconv.Itoa(int(cmp.Or(t.route.Port, 25))), "domain", cmp.Or(p.domain, t.domainFor(c, d)), "from", p.from, "to", p.to}
	args = append(args, "bounce", t.bounceText(p.age))
	var ok bool
	if c.Says, ok = t.catalog.Translate(key, args...); !ok {
		c.Says = t.catalog["skip"]
	}
	c.Do, _ = t.catalog.Translate(cmp.Or(p.adviceKey, key)+"-do", args...)
	c.Said = p.quote
	c.Failure = p.failure
}

// formerRoute returns the route before a failed route change, or "" if there was no such change.
func (t *translator) formerRoute() string {
	if t.failedRoute == nil {
		return ""
	}
	return displayRoute(t.failedRoute.oldRoute)
}

// displayRoute formats a route for customers, without its TLS mode or the default port.
func displayRoute(r nexthop.Route) string {
	r.TLS = ""
	if r.Port == nexthop.PortSMTP {
		r.Port = 0
	}
	return r.String()
}

// domainFor returns the domain to name in a check's text. For an account-wide check, that is the first domain with
// the same check and verdict, or else the login.
func (t *translator) domainFor(c *wire.Check, d *wire.DomainCheck) string {
	if d != nil {
		return string(d.Domain)
	}
	for i := range t.out.Domains {
		for _, check := range t.out.Domains[i].Checks {
			if check.Name == c.Name && check.Verdict == c.Verdict {
				return string(t.out.Domains[i].Domain)
			}
		}
	}
	return string(t.acct.Login)
}

func (t *translator) queuedText() string {
	queued := t.queue.Messages - int64(len(t.viruses)) // a virus will not be delivered
	if queued <= 0 {
		return t.catalog["waiting-none"]
	}
	name := "waiting"
	if t.rejected.last != nil { // rejected mail is lost unless the sender resends it
		name = "waiting-after-rejection"
	}
	s, _ := t.catalog.Translate(name, "count", strconv.FormatInt(queued, 10))
	return s
}

func (t *translator) quotaPercent() int {
	if t.quotaBytes <= 0 {
		return 0
	}
	return int(100 * t.usage.Bytes / t.quotaBytes)
}

func (t *translator) formatAge(d time.Duration) string {
	name, n := "days", int(d.Hours()/24)
	switch {
	case d < 2*time.Minute:
		name = "seconds"
	case d < 2*time.Hour:
		name, n = "minutes", int(d.Minutes())
	case d < 48*time.Hour:
		name, n = "hours", int(d.Hours())
	}
	s, _ := t.catalog.Translate(name, "n", strconv.Itoa(n))
	return s
}

func (t *translator) elapsed(at mail.Time) time.Duration { return max(0, mail.At(t.now).Sub(at)) }

// phraseFor returns the phrase for a check. The zero phrase selects the default text for the check's name and
// verdict.
func (t *translator) phraseFor(c *wire.Check, d *wire.DomainCheck, cause fault.Cause) phrase {
	isProblem := c.Verdict == wire.Warn || c.Verdict == wire.Bad
	switch c.Name {
	case "domains", "mx":
		return t.mxPhrase(c, d)
	case "hold":
		return t.holdPhrase(c)
	case "server":
		return t.serverPhrase(c)
	case "route":
		if cause == fault.Reassigned && len(t.addressChecks) > 0 { // the route may well be correct
			return phrase{key: "address-bad"}
		}
		if cause.IsDynamicAddress() {
			return phrase{key: "route-" + cause.String()}
		}
		if c.Verdict == wire.Bad && (d == nil && t.route == (nexthop.Route{}) || d != nil && d.Route == "" && d.Kind == "") {
			return phrase{key: "route-none"}
		}
		if cause == fault.NoPassword {
			return phrase{key: "route-password"}
		}
		if t.untriedRoute != nil && c.Verdict == wire.Warn && d == nil {
			return phrase{key: "route-untried", age: t.elapsed(t.untriedRoute.at)}
		}
		if cause, _ := t.connectionFault(); cause != fault.None && t.failedRoute != nil && isProblem {
			return phrase{key: "route-unusable", age: t.elapsed(t.failedRoute.at)}
		}
		if t.failedRoute != nil && isProblem {
			p := phrase{key: "route-moved", age: t.elapsed(t.failedRoute.at), domain: string(t.relayDeniedDomain())}
			if p.domain != "" {
				p.key, p.adviceKey, p.quote = "route-relay-denied", "route-moved", t.problem.Rejection.Reply.String()
			}
			return p
		}
	case "port25":
		return t.probePhrase(c)
	case "open-relay", "complaint":
		return t.casePhrase()
	case "last-attempt":
		return t.attemptPhrase(isProblem)
	case "deferred":
		if t.delayed.cause.IsObjectFault() {
			return phrase{key: "storage"}
		}
		return phrase{quote: t.delayed.LastReply, failure: t.delayed.LastFailure}
	case "connections":
		return phrase{adviceKey: "connections"}
	case "interrupted":
		return t.groups.interrupted.phrase()
	case "kept":
		return t.rejectedPhrase(&t.groups.kept)
	case "policy":
		return t.rejectedPhrase(&t.groups.policy)
	case "stuck":
		return t.groups.stuck.phrase()
	case "returned":
		if t.bounced == 0 && c.Verdict == wire.Warn {
			return phrase{key: "returned-notices"}
		}
		return phrase{count: t.bounced, age: max(0, t.requeueDeadline.Sub(mail.At(t.now)))}
	case "forwards":
		if t.failedForward != nil {
			return t.failedForward.phrase()
		}
	case "mailbox-forwards":
		return phrase{quote: c.Found}
	case "ldap":
		return phrase{domain: string(t.failedLDAP)}
	case "user-mailbox", "paused-forward":
		if t.pausedAddress != "" {
			return phrase{key: "paused-forward", to: string(t.pausedAddress)}
		}
		return phrase{to: string(t.rcptMailbox.to)}
	case "recipient":
		return phrase{key: refusalTextKeys[t.rcpt.Refusal], to: string(t.rcpt.Address)}
	case "refused":
		if isProblem {
			return phrase{count: int(t.rejected.count), age: t.elapsed(t.rejected.last.At), quote: i18n.Causes(t.locale)[string(t.rejected.cause)]}
		}
	case "next-attempt", "queue", "presence":
		return t.queuePhrase(c)
	case "quota":
		return t.quotaPhrase(c.Verdict)
	case "quarantine":
		return phrase{count: t.quarantined}
	}
	return phrase{}
}

// mxPhrase returns the phrase for the MX check of d, or of all domains if d is nil.
func (t *translator) mxPhrase(c *wire.Check, d *wire.DomainCheck) phrase {
	if d == nil {
		var faulty []*wire.DomainCheck
		for i := range t.out.Domains {
			for _, check := range t.out.Domains[i].Checks {
				if check.Name == "mx" && (check.Verdict == wire.Warn || check.Verdict == wire.Bad) {
					faulty = append(faulty, &t.out.Domains[i])
				}
			}
		}
		switch {
		case len(t.out.Domains) == 0:
			return t.noDomainPhrase()
		case len(faulty) > 1 && !slices.ContainsFunc(faulty, func(d *wire.DomainCheck) bool { return len(d.MX) > 0 || !hasBadMX(d) }):
			return phrase{key: "domains-without"}
		case len(faulty) > 1:
			return phrase{key: "domains-several"}
		case len(faulty) == 0 && t.bypassedDomain != "":
			return phrase{key: "domains-bypass", domain: string(t.bypassedDomain)}
		case len(faulty) == 0:
			return phrase{}
		}
		d = faulty[0]
	}
	key := "mx-" + string(c.Verdict)
	if len(d.MX) == 0 && c.Verdict == wire.Bad {
		key = "mx-none"
	} else if len(d.MX) == 0 && c.Verdict == wire.Warn {
		key = "mx-unknown"
	} else if d.BackupMX && c.Verdict != wire.Skipped {
		key = "mx-backup-" + string(c.Verdict)
	}
	return phrase{key: key, domain: string(d.Domain)}
}

// hasBadMX reports whether a domain's MX check has the verdict Bad. This distinguishes missing MX records from a
// failed lookup, which is only a warning.
func hasBadMX(d *wire.DomainCheck) bool {
	return slices.ContainsFunc(d.Checks, func(c wire.Check) bool { return c.Name == "mx" && c.Verdict == wire.Bad })
}

func (t *translator) holdPhrase(c *wire.Check) phrase {
	h, key := t.queue.Hold, "hold-bad"
	if h == nil && t.suspension != nil {
		h, key = &t.suspension.Hold, "hold-pause"
	}
	switch {
	case c.Verdict == wire.OK:
		return phrase{}
	case queues.IsHoldActive(h, mail.At(t.now)):
		return phrase{key: key, age: t.elapsed(h.At), quote: holdReason(h, t.locale)}
	case t.holdsOnlyViruses():
		return phrase{key: "hold-virus", count: len(t.viruses)}
	}
	return phrase{key: "hold-some", count: int(t.out.Queue.HeldMessages)}
}

// holdReason returns the reason to quote to the customer. The server writes its own reasons in English, after disk
// damage or for an unreadable record, so they are omitted from Dutch text.
func holdReason(h *spool.Hold, locale string) string {
	if locale == string(directory.LocaleNL) && (h.By == "" || h.By == "salvage") {
		return ""
	}
	return endpoint.ReasonForCustomer(h.By, h.Reason)
}

func (t *translator) probePhrase(c *wire.Check) phrase {
	switch cause, text := t.connectionFault(); {
	case cause != fault.None:
		return phrase{key: "port25-" + cause.String(), quote: text}
	case c.Verdict != wire.Bad || t.probe == nil:
		return phrase{}
	case t.failedRoute != nil:
		return phrase{key: "port25-moved"}
	case t.probe.refused:
		return phrase{key: "port25-refused", quote: t.probe.Err.Error()}
	case t.probe.fault.Cause == fault.DNS:
		return phrase{key: "route-warn"}
	case t.presence.LastEvent != 0 && !t.presence.Online: // the customer is offline, so any refusal came from another host
	case t.probe.fault.Cause == fault.Closed:
		return phrase{key: "port25-closed"}
	}
	return phrase{key: "port25-silent"}
}

func (t *translator) attemptPhrase(isProblem bool) phrase {
	p := phrase{age: t.elapsed(t.queue.LastAttempt)}
	last := t.queue.Fault()
	gotReply := last.IsRefusal()
	if isProblem && t.awaitsObjectStore() {
		return phrase{key: "storage"}
	}
	if isProblem {
		p.quote = t.queue.LastReason
		p.failure = queues.FailureToWire(t.queue.LastFault)
	}
	cause, _ := t.connectionFault()
	switch {
	case t.isRetrying() && isProblem:
		if p.key = "last-attempt-again"; !gotReply {
			p.adviceKey = "last-attempt-bad"
		}
	case t.isRetrying():
		p.key = "last-attempt-busy"
	case t.lastAttemptFailed() && cause != fault.None:
		p.key = "last-attempt-route"
	case t.lastAttemptFailed() && gotReply:
		p.key = "last-attempt-refused"
	case t.lastAttemptFailed() && t.isOffline():
		p.key = "last-attempt-bad"
	case t.queue.LastOutcome == spool.OutcomeLost:
		p.key = "last-attempt-lost"
	case isProblem && last.IsRejection() && !t.replies.permanent: // none of the rejected mail is still queued
		p.key = "last-attempt-returned"
	}
	return p
}

// queuePhrase returns the phrase for the presence, queue and next-attempt checks.
func (t *translator) queuePhrase(c *wire.Check) phrase {
	q, now := &t.queue, mail.At(t.now)
	switch {
	case c.Name == "presence" && t.presenceErr != nil:
		return phrase{key: "presence-unknown"}
	case c.Name == "presence" && t.sessionsOnOneLine() > 1:
		return phrase{key: "presence-sessions", count: t.sessionsOnOneLine()}
	case c.Name == "presence":
		since := t.presence.Since
		if session, timedOut := t.presence.TimedOutSession(); timedOut {
			since = session.LastSeen
		}
		return phrase{age: t.elapsed(since)}
	case c.Name == "queue" && q.Messages == 0:
		return phrase{key: "queue-none"}
	case c.Name == "queue" && t.out.Queue != nil:
		return phrase{age: max(0, t.now.Sub(t.out.Queue.Oldest))}
	case c.Verdict == wire.Warn && c.Name == "next-attempt" && q.Hold == nil && t.suspension == nil && t.leasedSince != 0:
		return phrase{key: "next-attempt-leased"}
	case c.Name == "queue" || c.Verdict != wire.OK || q.Messages == 0:
		return phrase{}
	case t.isRetrying() && t.checkActiveSession().Verdict != wire.OK:
		return phrase{key: "last-attempt-again"}
	case t.isDelivering():
		return phrase{key: "last-attempt-busy"}
	case q.Next <= now:
		return phrase{key: "next-attempt-due"}
	}
	return phrase{key: "next-attempt-later", age: q.Next.Sub(now)}
}

// rejectionKey returns the catalog key suffix for the reason why a server refuses mail.
func rejectionKey(r spool.Rejection) string {
	if class := replyclass.RefineClass(replyclass.Class(r.Category), r.Reply); remedies[class] != "" {
		return class.String()
	}
	return replyclass.AllMail.String()
}

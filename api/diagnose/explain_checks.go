package diagnose

import (
	"errors"
	"fmt"
	"time"

	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/api/domaindns"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/nexthop"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// formatAgo formats the time since t, as in "5 min ago".
func (e *inboundExplainer) formatAgo(t mail.Time) string { return e.formatElapsed(t) + " ago" }
func (e *inboundExplainer) formatElapsed(t mail.Time) string {
	return formatAge(max(0, mail.At(e.now).Sub(t)))
}

func (e *inboundExplainer) checkActive() wire.Check {
	if e.acct.Inactive != "" {
		until, _ := e.h.Node.Directory().DeferUntil(e.acct) // an unreadable time must not hide the finding
		return endpoint.NewCheck("account", wire.Bad, fmt.Sprintf("to reactivate it: bsmtpd account set %s --active", e.acct.Login),
			"the account is inactive and its mail is %s: %s", describeRefusal(until, mail.At(e.now)), e.caller.VisibleInactive(e.acct.Inactive))
	}
	return endpoint.NewCheck("account", wire.OK, "", "the account is active")
}

// checkIntake checks whether this server accepts new mail at all. That is not specific to the account, but
// customers report such an outage individually.
func (e *inboundExplainer) checkIntake() wire.Check {
	err := e.h.Admit()
	if e.deliveryStop != nil && e.deliveryStop.IsLeaderless {
		err = errors.New("it has no leader")
	}
	if err != nil {
		return endpoint.NewCheck("intake", wire.Bad, "this affects all customers; for details: bsmtpd status", "this server is not accepting new mail: %v", err)
	}
	return endpoint.NewCheck("intake", wire.OK, "", "this server is accepting new mail")
}

func (e *inboundExplainer) checkDomains() wire.Check {
	if len(e.out.Domains) == 0 {
		return e.checkNoDomain()
	}
	worst, checked := wire.Skipped, 0
	var failed []wire.Check
	for _, d := range e.out.Domains {
		for _, c := range d.Checks {
			if c.Name != "mx" {
				continue
			}
			worst = wire.Worse(worst, c.Verdict)
			checked++
			if c.Verdict == wire.Warn || c.Verdict == wire.Bad {
				failed = append(failed, c)
			}
		}
	}
	switch {
	case len(failed) == 1:
		return endpoint.NewCheck("domains", worst, failed[0].Advice, "%s", failed[0].Found)
	case len(failed) > 1:
		advice := "check each domain: bsmtpd dns check DOMAIN"
		if domaindns.DisabledReason(e.h.DNS) != "" {
			advice = "check each domain: bsmtpd domain check DOMAIN"
		}
		return endpoint.NewCheck("domains", worst, advice, "%d of %s failed the MX check", len(failed), endpoint.Plural(checked, "domain"))
	}
	if c, found := e.checkBypass(); found {
		return c
	}
	if worst == wire.OK {
		return endpoint.NewCheck("domains", wire.OK, "", "the MX records of %s point here", endpoint.Plural(min(len(e.out.Domains), maxCheckedDomains), "domain"))
	}
	return endpoint.NewCheck("domains", wire.Skipped, "", "%s; MX records not checked", endpoint.Plural(len(e.out.Domains), "domain"))
}

// checkBypass warns if the DNS monitor found a hostname through which senders can bypass the filter. The MX check
// does not detect this.
func (e *inboundExplainer) checkBypass() (_ wire.Check, found bool) {
	if domaindns.DisabledReason(e.h.DNS) != "" || e.acct.Inactive != "" {
		return wire.Check{}, false
	}
	var err error // ignored; the DNS monitor's list reports corrupt records
	for status := range e.h.DNS.Findings().Statuses(e.acct.Login, findings.Key{}, &err) {
		if f, faulty := status.Faults.Find(findings.Host); faulty && status.Removed == 0 && !e.isBackupMX(status.Domain) {
			e.bypassedDomain = status.Domain
			return endpoint.NewCheck("domains", wire.Warn, "bsmtpd dns check "+string(status.Domain), "DNS monitoring found that senders can bypass the filter through %s", f.Name), true
		}
	}
	return wire.Check{}, false
}

func (e *inboundExplainer) checkRoute() wire.Check {
	for i, d := range e.out.Domains {
		for j, c := range d.Checks {
			if c.Name == "route" && c.Verdict != wire.OK {
				e.routeCause = e.domainCauses[i][j]
				e.routeCauseDomain = d.Domain
				return endpoint.NewCheck("route", e.routeVerdict(&c, e.routeCause), c.Advice, "%s: %s", d.Domain, c.Found)
			}
		}
	}
	if e.route == (nexthop.Route{}) {
		return endpoint.NewCheck("route", wire.Bad, fmt.Sprintf("bsmtpd account set %s --address IP, or --route HOST", e.acct.Login), "no route or fixed IP address is configured")
	}
	if e.route.IsStale() { // that of single addresses, which no domain check covers
		e.routeCause = fault.Reassigned
		return endpoint.NewCheck("route", wire.Bad, "", "%s is %v", e.route.Host, smtpclient.ErrStaleRoute)
	}
	if e.failedRoute != nil {
		return e.checkFailedRoute()
	}
	if e.untriedRoute != nil {
		return e.checkUntriedRoute()
	}
	if e.routeAddress != "" {
		return endpoint.NewCheck("route", wire.OK, "", "mail for %s is delivered to %s; the other checks describe this route", e.routeAddress, e.route)
	}
	for _, d := range e.out.Domains {
		if d.Kind == "" && d.Route != e.route.String() {
			return endpoint.NewCheck("route", wire.OK, "", "mail is delivered to %s; some domains use a different route", e.route)
		}
	}
	return endpoint.NewCheck("route", wire.OK, "", "mail is delivered to %s", e.route)
}

func (e *inboundExplainer) checkPort25() wire.Check {
	name := "port25"
	if e.probe != nil && e.probe.banner != "" {
		e.out.Banner = e.probe.banner
	}
	if c, found := e.checkConnectionFault(); found {
		return c
	}
	switch {
	case e.origin.Fault != "" && !e.forCustomer:
		return endpoint.NewCheck(name, wire.Warn, "run this command on another node",
			"the customer's server and DNS records were not checked, because %s is degraded: %s", e.origin.Node, e.origin.Fault)
	case e.isReceiving():
		return endpoint.NewCheck(name, wire.OK, "", "the customer's server is receiving mail, so it was not probed")
	case e.probe == nil:
		return endpoint.NewCheck(name, wire.Skipped, "", "the customer's server was not probed")
	case e.probe.refused:
		return endpoint.NewCheck(name, wire.Bad, "the customer must fix the problem reported in the server's reply", "%s is reachable but refuses the session: %v", e.probe.remote, e.probe.Err)
	case e.probe.fault.Cause.IsDynamicAddress():
		return endpoint.NewCheck(name, wire.Skipped, "", "the customer's server was not probed: %v", e.probe.Err)
	case e.probe.Err != nil && e.isOffline():
		return endpoint.NewCheck(name, wire.Skipped, "", "%s is unreachable while the customer is offline: %v", e.route, e.probe.Err)
	case e.probe.Err != nil && e.failedRoute != nil:
		return e.checkUnreachable("the route was changed and may be wrong; see the route check")
	case e.probe.Err != nil:
		return e.checkUnreachable(connectAdvice(e.probe.Err, e.route))
	}
	return endpoint.NewCheck(name, wire.OK, "", "%s is reachable: %s", e.probe.remote, e.probe.banner)
}

// checkUnreachable reports a probe that could not connect. In a cluster, other nodes may still reach the server.
func (e *inboundExplainer) checkUnreachable(advice string) wire.Check {
	from := ""
	if e.origin.Node != "" && !errors.Is(e.probe.Err, smtpclient.ErrInternalRoute) {
		from = " from " + e.origin.Node
		advice = "run this command on another node first; if it fails there too, " + advice
	}
	return endpoint.NewCheck("port25", wire.Bad, advice, "%s is unreachable%s: %v", e.route, from, e.probe.Err)
}

func (e *inboundExplainer) checkBanner() wire.Check {
	switch {
	case e.out.Banner == "":
		return endpoint.NewCheck("banner", wire.Skipped, "", "no banner recorded")
	case smtpclient.IsPIX(e.out.Banner):
		return endpoint.NewCheck("banner", wire.Warn, "the customer should disable SMTP inspection ('no fixup protocol smtp'); until then, delivery uses a slower workaround",
			"a PIX firewall masks the server's banner: %s", e.out.Banner)
	}
	if e.probe == nil {
		return endpoint.NewCheck("banner", wire.OK, "", "the last banner was not masked by a firewall: %s", e.out.Banner)
	}
	return endpoint.NewCheck("banner", wire.OK, "", "the banner is not masked by a firewall")
}

func orUnknown(s string) string {
	if s == "" {
		return "unknown"
	}
	return s
}

func (e *inboundExplainer) checkPresence() wire.Check {
	p := &e.presence
	session, timedOut := p.TimedOutSession()
	switch {
	case e.presenceErr != nil:
		return endpoint.NewCheck("presence", wire.Warn, "this does not prevent delivery", "%v", e.presenceErr)
	case timedOut:
		return endpoint.NewCheck("presence", wire.Warn, e.offlineAdvice()+"; check that the NAS sends Stop and Interim-Update packets (login.session_ttl)",
			"the customer's session timed out without an accounting Stop; its last update was %s", e.formatAgo(session.LastSeen))
	case p.LastEvent == 0:
		return endpoint.NewCheck("presence", wire.Skipped, e.noLoginAdvice(), "the customer's online status is unknown")
	case p.Online:
		return endpoint.NewCheck("presence", wire.OK, "", "the customer has been online for %s%s", e.formatElapsed(p.Since), e.describeSessions())
	}
	return endpoint.NewCheck("presence", wire.Warn, e.offlineAdvice(), "the customer has been offline for %s, since %s", e.formatElapsed(p.Since), formatUTC(p.Since))
}

// offlineAdvice explains what happens to the mail of a customer who is offline.
func (e *inboundExplainer) offlineAdvice() string {
	const pushed = "delivered when the customer comes online"
	if e.queue.Messages == 0 || e.out.Queue == nil {
		return "this is normal for dial-up customers; mail is kept indefinitely and " + pushed
	}
	wait := "queued"
	if e.queue.Messages > 1 {
		wait = "queued, the oldest"
	}
	return fmt.Sprintf("this is normal for dial-up customers; %s %s for %s; mail is kept indefinitely and %s", endpoint.Plural(int(e.queue.Messages), "message"), wait, formatAge(max(0, e.now.Sub(e.out.Queue.Oldest))), pushed)
}

// duplicateLoginWindow is how long a duplicate login causes a warning.
const duplicateLoginWindow = 24 * time.Hour

func (e *inboundExplainer) checkDuplicateLogin() wire.Check {
	p := &e.presence
	if p.DuplicateLogins == 0 {
		return endpoint.NewCheck("double-login", wire.OK, "", "no duplicate logins detected")
	}
	v := wire.OK
	advice := ""
	if mail.At(e.now).Sub(p.LastDuplicate) < duplicateLoginWindow {
		v, advice = wire.Warn, "the login was used on two connections, or from an IP address that is not the account's; "+
			"mail is delivered only to the route; the customer should change the password or disconnect the other connection"
	}
	return endpoint.NewCheck("double-login", v, advice, "duplicate login %s: %s (%s so far)", e.formatAgo(p.LastDuplicate), p.LastDuplicateDetail, endpoint.Plural(p.DuplicateLogins, "time"))
}

func (e *inboundExplainer) checkDebounce() wire.Check {
	q := &e.queue
	now := mail.At(e.now)
	until := q.LastLoginTrigger.Add(e.settings.LoginWindow)
	switch {
	case q.LastLogin == 0:
		return endpoint.NewCheck("debounce", wire.OK, "", "no login has triggered delivery yet")
	case q.LastLoginTrigger == 0 || now >= until:
		return endpoint.NewCheck("debounce", wire.OK, "", "the next login will trigger delivery immediately; the last login was %s", e.formatAgo(q.LastLogin))
	case q.Debounced == 0:
		return endpoint.NewCheck("debounce", wire.OK, "", "a login triggered delivery %s; logins can trigger it again in %s", e.formatAgo(q.LastLoginTrigger), formatAge(until.Sub(now)))
	}
	finding := fmt.Sprintf("%s debounced since a login triggered delivery %s; logins can trigger it again in %s",
		endpoint.Plural(int(q.Debounced), "login"), e.formatAgo(q.LastLoginTrigger), formatAge(until.Sub(now)))
	retriesSoon := q.Cause == spool.CauseFastRetry && q.Failures > 0
	if q.Messages == 0 || retriesSoon {
		return endpoint.NewCheck("debounce", wire.OK, "", "%s", finding)
	}
	return endpoint.NewCheck("debounce", wire.Warn, fmt.Sprintf("scheduled retries continue; to retry now: bsmtpd queue retry --account %s", e.acct.Login),
		"%s", finding)
}

func (e *inboundExplainer) checkQuota() wire.Check {
	percent := 0.0
	if e.quotaBytes > 0 {
		percent = 100 * float64(e.usage.Bytes) / float64(e.quotaBytes)
	}
	text := fmt.Sprintf("%s of %s used (%.0f%%) by %s", mail.Size(e.usage.Bytes), mail.Size(e.quotaBytes), percent, endpoint.Plural(int(e.usage.Messages), "message"))
	cleanupAdvice := fmt.Sprintf("ask the customer to delete mail and empty Trash, or raise the quota: bsmtpd account set %s --quota SIZE", e.acct.Login)
	outcome := wire.QuotaOutcome(e.defersWhenFull)
	raiseAdvice := fmt.Sprintf("raise the quota: bsmtpd account set %s --quota SIZE", e.acct.Login)
	switch {
	case percent >= 80 && e.hasRoomBesideReturned():
		return endpoint.NewCheck("quota", wire.Warn, cleanupAdvice,
			"%s; mail for the customer's server is still accepted, and %s of returned mail does not count against it", text, mail.Size(e.returnedBytes))
	case e.isMailboxFilling():
		return endpoint.NewCheck("quota", wire.Warn, cleanupAdvice,
			"%s; mail that would take the mailbox over %s is %s, which leaves a tenth for the customer's server", text, mail.Size(e.mailboxLevel.Limit), outcome)
	case e.isFullAndPaused() && !e.defersWhenFull:
		return endpoint.NewCheck("quota", wire.Bad, "mail for paused forwards is deferred, and other mail that needs storage is rejected; "+cleanupAdvice,
			"the quota is full: %s", text)
	case e.usage.Bytes >= e.quotaBytes && e.isMostlyMailbox():
		return endpoint.NewCheck("quota", wire.Bad, "new mail is "+outcome+"; "+cleanupAdvice,
			"the quota is full: %s; %s is in the mailbox", text, mail.Size(e.mailboxBytes))
	case percent >= 80 && e.isMostlyMailbox():
		return endpoint.NewCheck("quota", wire.Warn, "new mail will soon be "+outcome+"; "+cleanupAdvice,
			"%s; %s is in the mailbox", text, mail.Size(e.mailboxBytes))
	case e.usage.Bytes >= e.quotaBytes:
		return endpoint.NewCheck("quota", wire.Bad, "new mail is "+outcome+"; drain the queue or "+raiseAdvice, "the quota is full: %s", text)
	case percent >= 80:
		return endpoint.NewCheck("quota", wire.Warn, "new mail will soon be "+outcome+"; "+raiseAdvice, "%s", text)
	}
	return endpoint.NewCheck("quota", wire.OK, "", "%s", text)
}

func (e *inboundExplainer) checkHold() wire.Check {
	h, action := e.queue.Hold, "the queue was put on hold"
	undo := fmt.Sprintf("bsmtpd queue release account/%s", e.acct.Login) // releasing only the messages would leave the queue on hold
	if h == nil && e.suspension != nil {
		h, action, undo = &e.suspension.Hold, "delivery for "+string(e.suspension.Scope)+" was suspended", "bsmtpd delivery resume "+string(e.suspension.Scope)
	}
	if !queues.IsHoldActive(h, mail.At(e.now)) {
		if e.out.Queue != nil && e.out.Queue.HeldMessages > 0 {
			return e.checkHeldMessages(e.out.Queue.HeldMessages)
		}
		return endpoint.NewCheck("hold", wire.OK, "", "no holds or suspensions")
	}
	text := fmt.Sprintf("%s by %s %s", action, h.By, e.formatAgo(h.At))
	if h.Reason != "" {
		text += ": " + h.Reason
	}
	if h.Until != 0 {
		text += ", until " + h.Until.Std().Format(time.RFC3339)
	}
	return endpoint.NewCheck("hold", wire.Bad, "to resume delivery: "+undo, "%s", text)
}

// checkHeldMessages reports n individually held messages.
func (e *inboundExplainer) checkHeldMessages(n int64) wire.Check {
	v, subject, verb := wire.Warn, fmt.Sprintf("%d of %s", n, endpoint.Plural(int(e.queue.Messages), "message")), "is on hold"
	switch {
	case n >= e.queue.Messages && !e.holdsOnlyViruses():
		v, subject = wire.Bad, "every message"
	case n > 1:
		verb = "are on hold"
	}
	found := subject + " in the queue " + verb
	advice := fmt.Sprintf("to list held mail: bsmtpd queue list --account %s --state hold", e.acct.Login)
	others := "it"
	if len(e.viruses) > 0 {
		found += "; " + e.viruses[0].Finding()
		advice = e.viruses[0].Advice(e.caller) + "; " + advice
		others = "the mail without a virus"
	}
	if len(e.viruses) > 1 {
		found += fmt.Sprintf(", and a virus was found in %d more", len(e.viruses)-1)
	}
	switch {
	case e.heldByRule:
		advice += "; see also the rule check"
	case !e.holdsOnlyViruses():
		advice += fmt.Sprintf("; to release %s: bsmtpd queue release --account %s", others, e.acct.Login)
	}
	return endpoint.NewCheck("hold", v, advice, "%s", found)
}

// holdsOnlyViruses reports whether there are individually held messages, and each contains a virus.
func (e *inboundExplainer) holdsOnlyViruses() bool {
	return len(e.viruses) > 0 && int64(len(e.viruses)) == e.queue.Held
}

func (e *inboundExplainer) checkQueue() wire.Check {
	if e.queue.Messages == 0 {
		return endpoint.NewCheck("queue", wire.OK, "", "the queue is empty")
	}
	v := wire.OK
	oldest := time.Duration(0)
	if !e.out.Queue.Oldest.IsZero() {
		oldest = e.now.Sub(e.out.Queue.Oldest)
	}
	if oldest > time.Hour {
		v = wire.Warn
	}
	return endpoint.NewCheck("queue", v, "", "%s (%s) queued, the oldest for %s", endpoint.Plural(int(e.queue.Messages), "message"), mail.Size(e.queue.Bytes), formatAge(oldest))
}

func (e *inboundExplainer) checkNextAttempt() wire.Check {
	q := &e.queue
	now := mail.At(e.now)
	switch {
	case q.Messages == 0:
		return endpoint.NewCheck("next-attempt", wire.OK, "", "no attempt needed; the queue is empty")
	case e.isDelivering():
		return endpoint.NewCheck("next-attempt", wire.OK, "", "%s", e.describeProgress())
	case q.Hold != nil || e.suspension != nil:
		return endpoint.NewCheck("next-attempt", wire.Warn, "see the hold check", "no attempts are made while the queue is on hold or delivery is suspended")
	case e.leasedSince != 0:
		return endpoint.NewCheck("next-attempt", wire.Warn, "messages that the client does not delete are delivered after it disconnects",
			"delivery is paused; a POP3 client has had the queue locked for %s", e.formatElapsed(e.leasedSince))
	case q.Next == 0:
		return endpoint.NewCheck("next-attempt", wire.Bad, "this is unexpected, and the watchdog will correct it within minutes; to retry now, use 'bsmtpd queue retry'", "mail is queued but no delivery attempt is scheduled")
	case e.deliveryStop != nil:
		return endpoint.NewCheck("next-attempt", wire.Skipped, "", "no attempts are made until deliveries resume")
	case q.Next <= now:
		return endpoint.NewCheck("next-attempt", wire.OK, "", "due now (%s); waiting for a free delivery slot", orUnknown(causeTexts[q.Cause]))
	}
	return endpoint.NewCheck("next-attempt", wire.OK, "", "in %s, at %s (%s)", formatAge(q.Next.Sub(now)), q.Next.Std().Format(time.RFC3339), orUnknown(causeTexts[q.Cause]))
}

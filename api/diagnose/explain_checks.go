package diagnose

import (
	"fmt"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/api/domaindns"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/queues"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/spool"
)

// since is how long ago t was.
func (e *explaining) since(t mail.Time) string   { return e.lasting(t) + " ago" }
func (e *explaining) lasting(t mail.Time) string { return ago(max(0, mail.At(e.now).Sub(t))) }

func (e *explaining) active() wire.Check {
	if e.acct.Inactive != "" {
		return endpoint.NewCheck("account", wire.Bad, fmt.Sprintf("to reactivate it: bsmtpd account set %s --active", e.acct.Login),
			"the account is inactive and its mail is rejected: %s", e.acct.Inactive)
	}
	return endpoint.NewCheck("account", wire.OK, "", "the account is active")
}

// intake is about this server, whoever the mail is for: its customers call one by one.
func (e *explaining) intake() wire.Check {
	if err := e.h.Admit(); err != nil {
		return endpoint.NewCheck("intake", wire.Bad, "this affects all customers; for details: bsmtpd status", "this server is not accepting new mail: %v", err)
	}
	return endpoint.NewCheck("intake", wire.OK, "", "this server is accepting new mail")
}

func (e *explaining) domains() wire.Check {
	if len(e.out.Domains) == 0 {
		return e.noDomain()
	}
	worst, checked := wire.Skipped, 0
	var wrong []wire.Check
	for _, d := range e.out.Domains {
		for _, c := range d.Checks {
			if c.Name != "mx" {
				continue
			}
			worst = wire.Worse(worst, c.Verdict)
			checked++
			if c.Verdict == wire.Warn || c.Verdict == wire.Bad {
				wrong = append(wrong, c)
			}
		}
	}
	switch {
	case len(wrong) == 1:
		return endpoint.NewCheck("domains", worst, wrong[0].Advice, "%s", wrong[0].Found)
	case len(wrong) > 1:
		advice := "check each domain: bsmtpd dns check DOMAIN"
		if domaindns.DisabledReason(e.h.DNS) != "" {
			advice = "check each domain: bsmtpd domain check DOMAIN"
		}
		return endpoint.NewCheck("domains", worst, advice, "%d of %s failed the MX check", len(wrong), endpoint.Plural(checked, "domain"))
	}
	if c, found := e.bypass(); found {
		return c
	}
	if worst == wire.OK {
		return endpoint.NewCheck("domains", wire.OK, "", "the MX records of %s point here", endpoint.Plural(min(len(e.out.Domains), maxCheckedDomains), "domain"))
	}
	return endpoint.NewCheck("domains", wire.Skipped, "", "%s; MX records not checked", endpoint.Plural(len(e.out.Domains), "domain"))
}

// bypass tells of a way past the filter that the watch has found, and that MX records do not show.
func (e *explaining) bypass() (_ wire.Check, found bool) {
	if domaindns.DisabledReason(e.h.DNS) != "" || e.acct.Inactive != "" {
		return wire.Check{}, false
	}
	var err error // of a damaged row the watch's own list tells
	for w := range e.h.DNS.Findings().Statuses(e.acct.Login, findings.Key{}, &err) {
		if f, wrong := w.Faults.Find(findings.Host); wrong && w.Removed == 0 {
			e.bypassed = w.Domain
			return endpoint.NewCheck("domains", wire.Warn, "bsmtpd dns check "+string(w.Domain), "DNS monitoring found that senders can bypass the filter through %s", f.Name), true
		}
	}
	return wire.Check{}, false
}

func (e *explaining) routed() wire.Check {
	for _, d := range e.out.Domains {
		for _, c := range d.Checks {
			if c.Name == "route" && c.Verdict != wire.OK {
				return endpoint.NewCheck("route", c.Verdict, c.Advice, "%s: %s", d.Domain, c.Found)
			}
		}
	}
	if e.route == (directory.Route{}) {
		return endpoint.NewCheck("route", wire.Bad, fmt.Sprintf("bsmtpd account set %s --address IP, or --route HOST", e.acct.Login), "no route or fixed IP address is configured")
	}
	if e.moved != nil {
		return e.movedAway()
	}
	if e.untried != nil {
		return e.notTried()
	}
	for _, d := range e.out.Domains {
		if d.Kind == "" && d.Route != e.route.String() {
			return endpoint.NewCheck("route", wire.OK, "", "mail is delivered to %s; some domains use a different route", e.route)
		}
	}
	return endpoint.NewCheck("route", wire.OK, "", "mail is delivered to %s", e.route)
}

func (e *explaining) port25() wire.Check {
	name := "port25"
	switch {
	case e.probe == nil:
		return endpoint.NewCheck(name, wire.Skipped, "", "the customer's server was not probed")
	case e.probe.Err != nil && e.offline():
		return endpoint.NewCheck(name, wire.Skipped, "", "%s is unreachable while the customer is offline: %v", e.route, e.probe.Err)
	case e.probe.Err != nil && e.moved != nil:
		return endpoint.NewCheck(name, wire.Bad, "the route was changed and may be wrong; see the route check", "%s is unreachable: %v", e.route, e.probe.Err)
	case e.probe.Err != nil:
		return endpoint.NewCheck(name, wire.Bad, reachAdvice(e.probe.Err, e.route), "%s is unreachable: %v", e.route, e.probe.Err)
	case !strings.HasPrefix(e.probe.banner, "2"):
		e.out.Banner = e.probe.banner
		return endpoint.NewCheck(name, wire.Bad, "the customer must fix the problem reported in the server's reply", "%s is reachable but refuses the session: %s", e.probe.remote, e.probe.banner)
	}
	e.out.Banner = e.probe.banner
	return endpoint.NewCheck(name, wire.OK, "", "%s is reachable: %s", e.probe.remote, e.probe.banner)
}

func (e *explaining) banner() wire.Check {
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

// outcomes are what became of an attempt, in words.
var outcomes = map[spool.Outcome]string{
	spool.OutcomeDone:        "completed with a reply for every message",
	spool.OutcomeFailed:      "failed",
	spool.OutcomeLost:        "connection lost",
	spool.OutcomeNothingSent: "nothing was sent",
	spool.OutcomeExpired:     "the session expired without reporting a result",
}

// causes are what an attempt is made for, in words.
var causes = map[spool.Cause]string{
	spool.CauseLogin:    "customer came online",
	spool.CauseOperator: "operator request",
	spool.CauseWakeup:   "mail from the customer's own IP address",
	spool.CauseETRN:     "ETRN",
	spool.CauseATRN:     "ATRN",
	spool.CauseNew:      "new mail",
	spool.CauseTimer:    "retry timer",
	spool.CauseSweep:    "queue sweep",
}

// failed reports whether the last attempt did not get through.
func (e *explaining) failed() bool {
	q := &e.queue
	return q.Failures > 0 || q.LastOutcome == spool.OutcomeFailed || q.LastOutcome == spool.OutcomeLost || q.LastOutcome == spool.OutcomeExpired
}

func (e *explaining) lastAttempt() wire.Check {
	q := &e.queue
	if q.LastAttempt == 0 {
		return endpoint.NewCheck("last-attempt", wire.Skipped, "", "no delivery attempts yet")
	}
	failed := e.failed()
	if e.busy() {
		return e.underWay()
	}
	text := fmt.Sprintf("last attempt %s (%s)", e.since(q.LastAttempt), orUnknown(causes[q.LastCause]))
	if q.LastRemote != "" && !strings.Contains(q.LastReason, q.LastRemote) {
		text += ", to " + q.LastRemote
	}
	text += ": " + e.ending()
	if q.LastSuccess != 0 && q.LastSuccess < q.LastAttempt {
		text += "; last successful delivery " + e.since(q.LastSuccess)
	}
	switch {
	case failed && e.offline():
		return endpoint.NewCheck("last-attempt", wire.Warn, "the customer is offline; delivery is retried as soon as they reconnect", "%s", text)
	case failed:
		return endpoint.NewCheck("last-attempt", wire.Bad, "the customer's server or the network caused this error; see the server and port 25 checks for the current state", "%s", text)
	case q.LastReason != "" && (q.LastReason[0] == '4' || q.LastReason[0] == '5'):
		return endpoint.NewCheck("last-attempt", wire.Warn, "the customer's server did not accept all messages; see its reply for the reason", "%s", text)
	}
	return endpoint.NewCheck("last-attempt", wire.OK, "", "%s", text)
}

// busy reports a session that is at work.
func (e *explaining) busy() bool {
	c := e.queue.Claim
	return c != nil && c.Until > mail.At(e.now)
}

// underWay is about a session at work. That one works says nothing of the mail while it has not handed over any:
// where those before it failed, this one is likely to.
func (e *explaining) underWay() wire.Check {
	const name, later = "last-attempt", "check again when the session has ended"
	q := &e.queue
	text := fmt.Sprintf("delivery in progress, started %s (%s)", e.since(q.Claim.Since), orUnknown(causes[q.Claim.Cause]))
	switch before := text + "; previous attempt: " + e.ending(); {
	case !e.failed() && !e.left.refused, e.sentSince(q.Claim.Since) > 0:
		return endpoint.NewCheck(name, wire.OK, "", "%s", text)
	case q.Failures > 1 && !e.offline():
		return endpoint.NewCheck(name, wire.Bad, later, "%s", before)
	default:
		return endpoint.NewCheck(name, wire.Warn, later, "%s", before)
	}
}

// ending is what became of the last attempt that has ended.
func (e *explaining) ending() string {
	q := &e.queue
	text := orUnknown(outcomes[q.LastOutcome])
	if q.Failures > 1 {
		text += fmt.Sprintf(" (%d consecutive failures)", q.Failures)
	}
	if q.LastReason != "" {
		text += ": " + q.LastReason
	}
	return text
}

func orUnknown(s string) string {
	if s == "" {
		return "unknown"
	}
	return s
}

func (e *explaining) presence() wire.Check {
	p := &e.online
	missed, silent := p.TimedOutSession()
	switch {
	case e.unknown != nil:
		return endpoint.NewCheck("presence", wire.Warn, "this does not prevent delivery", "%v", e.unknown)
	case silent:
		return endpoint.NewCheck("presence", wire.Warn, e.keeps()+"; check that the NAS sends Stop and Interim-Update packets (login.session_life)",
			"the customer's session timed out without an accounting Stop; its last update was %s", e.since(missed.LastSeen))
	case p.LastEvent == 0:
		return endpoint.NewCheck("presence", wire.Skipped, "no login events have been received for this account; check that RADIUS accounting or the login hook reports this login", "the customer's online status is unknown")
	case p.Online:
		return endpoint.NewCheck("presence", wire.OK, "", "the customer has been online for %s", e.lasting(p.Since))
	}
	return endpoint.NewCheck("presence", wire.Warn, e.keeps(), "the customer has been offline for %s, since %s", e.lasting(p.Since), clockOf(p.Since))
}

// keeps says what becomes of the mail of somebody who is offline.
func (e *explaining) keeps() string {
	const pushed = "delivered when the customer comes online"
	if e.queue.Messages == 0 || e.out.Queue == nil {
		return "this is normal for dial-up customers; mail is kept indefinitely and " + pushed
	}
	wait := "queued"
	if e.queue.Messages > 1 {
		wait = "queued, the oldest"
	}
	return fmt.Sprintf("this is normal for dial-up customers; %s %s for %s; mail is kept indefinitely and %s", endpoint.Plural(int(e.queue.Messages), "message"), wait, ago(max(0, e.now.Sub(e.out.Queue.Oldest))), pushed)
}

// doubleRecent is how long a double login is worth a warning.
const doubleRecent = 24 * time.Hour

func (e *explaining) doubleLogin() wire.Check {
	p := &e.online
	if p.DuplicateLogins == 0 {
		return endpoint.NewCheck("double-login", wire.OK, "", "no duplicate logins detected")
	}
	v := wire.OK
	advice := ""
	if mail.At(e.now).Sub(p.LastDuplicate) < doubleRecent {
		v, advice = wire.Warn, "the login was used on two connections, or from an IP address that is not the account's; "+
			"mail is delivered only to the fixed address; the customer should change the password or disconnect the other connection"
	}
	return endpoint.NewCheck("double-login", v, advice, "duplicate login %s: %s (%s so far)", e.since(p.LastDuplicate), p.LastDuplicateDetail, endpoint.Plural(p.DuplicateLogins, "time"))
}

func (e *explaining) debounce() wire.Check {
	q := &e.queue
	now := mail.At(e.now)
	until := q.LastLoginTrigger.Add(e.set.LoginWindow)
	switch {
	case q.LastLogin == 0:
		return endpoint.NewCheck("debounce", wire.OK, "", "no login has triggered delivery yet")
	case q.LastLoginTrigger == 0 || now >= until:
		return endpoint.NewCheck("debounce", wire.OK, "", "the next login will trigger delivery immediately; the last login was %s", e.since(q.LastLogin))
	case q.Debounced == 0:
		return endpoint.NewCheck("debounce", wire.OK, "", "a login triggered delivery %s; logins can trigger it again in %s", e.since(q.LastLoginTrigger), ago(until.Sub(now)))
	}
	found := fmt.Sprintf("%s debounced since a login triggered delivery %s; logins can trigger it again in %s",
		endpoint.Plural(int(q.Debounced), "login"), e.since(q.LastLoginTrigger), ago(until.Sub(now)))
	if q.Messages == 0 {
		return endpoint.NewCheck("debounce", wire.OK, "", "%s", found)
	}
	return endpoint.NewCheck("debounce", wire.Warn, fmt.Sprintf("scheduled retries continue; to retry now: bsmtpd queue retry --account %s", e.acct.Login),
		"%s", found)
}

func (e *explaining) quota() wire.Check {
	percent := 0.0
	if e.limit > 0 {
		percent = 100 * float64(e.use.Bytes) / float64(e.limit)
	}
	text := fmt.Sprintf("%s of %s used (%.0f%%) by %s", mail.Size(e.use.Bytes), mail.Size(e.limit), percent, endpoint.Plural(int(e.use.Messages), "message"))
	tidy := fmt.Sprintf("ask the customer to delete mail and empty Trash, or raise the quota: bsmtpd account set %s --quota SIZE", e.acct.Login)
	switch {
	case e.use.Bytes >= e.limit && e.filledByMailbox():
		return endpoint.NewCheck("quota", wire.Bad, "new mail is rejected; "+tidy, "the quota is full: %s; %s is in the mailbox", text, mail.Size(e.inMailbox))
	case percent >= 80 && e.filledByMailbox():
		return endpoint.NewCheck("quota", wire.Warn, "new mail will soon be rejected; "+tidy, "%s; %s is in the mailbox", text, mail.Size(e.inMailbox))
	case e.use.Bytes >= e.limit:
		return endpoint.NewCheck("quota", wire.Bad, fmt.Sprintf("new mail is rejected; drain the queue or raise the quota: bsmtpd account set %s --quota SIZE", e.acct.Login), "the quota is full: %s", text)
	case percent >= 80:
		return endpoint.NewCheck("quota", wire.Warn, fmt.Sprintf("new mail will soon be rejected; raise the quota: bsmtpd account set %s --quota SIZE", e.acct.Login), "%s", text)
	}
	return endpoint.NewCheck("quota", wire.OK, "", "%s", text)
}

func (e *explaining) held() wire.Check {
	h, what := e.queue.Hold, "the queue was put on hold"
	undo := fmt.Sprintf("bsmtpd queue release account/%s", e.acct.Login) // its messages alone leave it held
	if h == nil && e.sus != nil {
		h, what, undo = &e.sus.Hold, "delivery for "+string(e.sus.Scope)+" was suspended", "bsmtpd delivery resume "+string(e.sus.Scope)
	}
	if !queues.IsHoldActive(h, mail.At(e.now)) {
		if e.out.Queue != nil && e.out.Queue.HeldMessages > 0 {
			return e.heldMessages(e.out.Queue.HeldMessages)
		}
		return endpoint.NewCheck("hold", wire.OK, "", "no holds or suspensions")
	}
	text := fmt.Sprintf("%s by %s %s", what, h.By, e.since(h.At))
	if h.Reason != "" {
		text += ": " + h.Reason
	}
	if h.Until != 0 {
		text += ", until " + h.Until.Std().Format(time.RFC3339)
	}
	return endpoint.NewCheck("hold", wire.Bad, "to resume delivery: "+undo, "%s", text)
}

// heldMessages tells of messages that are held one by one.
func (e *explaining) heldMessages(n int64) wire.Check {
	v, which, held := wire.Warn, fmt.Sprintf("%d of %s", n, endpoint.Plural(int(e.queue.Messages), "message")), "is on hold"
	switch {
	case n >= e.queue.Messages:
		v, which = wire.Bad, "every message"
	case n > 1:
		held = "are on hold"
	}
	undo := fmt.Sprintf("to release it: bsmtpd queue release --account %s", e.acct.Login)
	if e.ruled {
		undo = "see also the rule check"
	}
	return endpoint.NewCheck("hold", v, fmt.Sprintf("to list held mail: bsmtpd queue list --account %s --state hold; %s", e.acct.Login, undo), "%s in the queue %s", which, held)
}

func (e *explaining) waiting() wire.Check {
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
	return endpoint.NewCheck("queue", v, "", "%s (%s) queued, the oldest for %s", endpoint.Plural(int(e.queue.Messages), "message"), mail.Size(e.queue.Bytes), ago(oldest))
}

func (e *explaining) next() wire.Check {
	q := &e.queue
	now := mail.At(e.now)
	switch {
	case q.Messages == 0:
		return endpoint.NewCheck("next-attempt", wire.OK, "", "no attempt needed; the queue is empty")
	case e.busy():
		return endpoint.NewCheck("next-attempt", wire.OK, "", "%s", e.atWork())
	case q.Hold != nil || e.sus != nil:
		return endpoint.NewCheck("next-attempt", wire.Warn, "see the hold check", "no attempts are made while the queue is on hold or delivery is suspended")
	case e.lent != 0:
		return endpoint.NewCheck("next-attempt", wire.Warn, "messages that the client does not delete are delivered after it disconnects",
			"delivery is paused; a POP3 client has had the queue locked for %s", e.lasting(e.lent))
	case q.Next == 0:
		return endpoint.NewCheck("next-attempt", wire.Bad, "this is unexpected, and the watchdog will correct it within minutes; to retry now, use 'bsmtpd queue retry'", "mail is queued but no delivery attempt is scheduled")
	case q.Next <= now:
		return endpoint.NewCheck("next-attempt", wire.OK, "", "due now (%s); waiting for a free delivery slot", orUnknown(causes[q.Cause]))
	}
	return endpoint.NewCheck("next-attempt", wire.OK, "", "in %s, at %s (%s)", ago(q.Next.Sub(now)), q.Next.Std().Format(time.RFC3339), orUnknown(causes[q.Cause]))
}

package diagnose

import (
	"cmp"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// formatAgo formats the time since t, as in "5 min ago".
func (e *outboundExplainer) formatAgo(t mail.Time) string     { return e.formatElapsed(t) + " ago" }
func (e *outboundExplainer) formatElapsed(t mail.Time) string { return formatAge(max(0, e.now.Sub(t))) }

// describeReason returns the reason of a hold, if the caller may see it.
func (e *outboundExplainer) describeReason(h *spool.Hold) string {
	return cmp.Or(e.caller.VisibleReason(h.By, h.Reason), "no reason given")
}

// withQuote sets the part of a check that is shown to the customer verbatim, such as a server's reply, a name or an
// address. The rest of the finding is English text for operators.
func withQuote(c wire.Check, quote string) wire.Check {
	c.Said = quote
	return c
}

// withResult quotes the last result of q in a check, unless the fault is in the object store.
func (e *outboundExplainer) withResult(c wire.Check, q *outboundQueue, quote string) wire.Check {
	if q.cause.IsObjectFault() {
		return e.withText(c, "storage")
	}
	c.Failure = q.failure
	return withQuote(c, quote)
}

// checkMessage reports why the message named in the request is still queued.
func (e *outboundExplainer) checkMessage() ([]wire.Check, error) {
	var out []wire.Check
	for i := range e.queues {
		q := &e.queues[i]
		m := q.requested
		switch {
		case m == nil:
		case m.Hold != nil:
			out = append(out, withQuote(endpoint.NewCheck("message", wire.Bad, fmt.Sprintf("to release it: bsmtpd queue release %s", m.ID), "the message to %s was put on hold by %s %s ago: %s",
				m.To[0].Address, m.Hold.By, e.formatElapsed(m.Hold.At), e.describeReason(m.Hold)), endpoint.ReasonForCustomer(m.Hold.By, m.Hold.Reason)))
		case q.paused != nil:
			out = append(out, endpoint.NewCheck("message", wire.Bad, "to resume delivery: "+q.resumeCommand, "the message to %s is queued because %s paused delivery to this destination %s ago: %s",
				m.To[0].Address, q.paused.By, e.formatElapsed(q.paused.At), e.describeReason(q.paused)))
		default:
			advice := "delivery is retried automatically; see the remote server's reply for the reason"
			if q.cause.IsObjectFault() {
				advice = objectFaultAdvice(q.cause)
			}
			c := endpoint.NewCheck("message", wire.Warn, advice, "the message to %s has been queued for %s (%s): %s",
				m.To[0].Address, e.formatElapsed(m.Arrived), endpoint.Plural(q.attempts(m), "attempt"), q.lastResult())
			out = append(out, e.withResult(c, q, cmp.Or(q.lastReply, q.LastReason)))
		}
	}
	return out, nil
}

func (e *outboundExplainer) checkActive() ([]wire.Check, error) {
	if c, found, err := e.h.checkMove(e.acct.Customer()); err != nil || found {
		return []wire.Check{c}, err
	}
	if e.acct.IsMailbox() {
		return e.checkMailboxActive(), nil
	}
	if e.acct.Inactive != "" {
		return []wire.Check{endpoint.NewCheck("account", wire.Bad, fmt.Sprintf("to reactivate it: bsmtpd account set %s --active", e.acct.Login),
			"account %s is inactive and cannot send mail: %s", e.acct.Login, e.caller.VisibleInactive(e.acct.Inactive))}, nil
	}
	if strings.EqualFold(e.subject, string(e.acct.Login)) {
		return []wire.Check{endpoint.NewCheck("account", wire.OK, "", "account %s is active", e.acct.Login)}, nil
	}
	return []wire.Check{endpoint.NewCheck("account", wire.OK, "", "%s belongs to account %s, which is active", e.subject, e.acct.Login)}, nil
}

func (e *outboundExplainer) checkMailboxActive() []wire.Check {
	a := e.acct
	if a.Inactive != "" {
		return []wire.Check{endpoint.NewCheck("account", wire.Bad, "reactivate the mailbox or its account",
			"mailbox %s of account %s is inactive and cannot send mail: %s", a.PrimaryAddress(), a.Owner, e.caller.VisibleInactive(a.Inactive))}
	}
	return []wire.Check{endpoint.NewCheck("account", wire.OK, "", "mailbox %s (user name %s) of account %s is active", a.PrimaryAddress(), a.Login, a.Owner)}
}

// describeClient returns a display name for a relay client, which is either a server or an account that sends with
// its own password.
func describeClient(c relay.Client) string {
	if c.Server == "" {
		return fmt.Sprintf("account %s (password login)", c.Login)
	}
	return "server " + c.String()
}

// isRelevant reports whether a client is relevant to the request. If the request names a message, only the server
// that sent it is relevant.
func (e *outboundExplainer) isRelevant(c relay.Client) bool {
	for i := range e.queues {
		if m := e.queues[i].requested; m != nil {
			return m.Sender.Server == c.Server && (c.Login == m.Sender.Login || c.Login == e.acct.Owner)
		}
	}
	return true
}

// reputations returns the reputations of the account's servers and user mailboxes. For a user mailbox, it includes
// that of the owner's password if it blocks the mailbox.
func (e *outboundExplainer) reputations() (out []relay.Reputation, err error) {
	rd := e.h.Node.Relay()
	for _, login := range append([]mail.Login{e.acct.Login}, e.mailboxes...) {
		out = slices.AppendSeq(out, rd.Reputations(login, &err))
	}
	if !e.acct.IsMailbox() {
		return out, err
	}
	owner, ownerErr := rd.Reputation(relay.Client{Login: e.acct.Owner})
	if owner != nil && owner.Status == relay.Unsafe {
		out = append(out, relay.Reputation{Client: owner.Client, Status: owner.Status, Since: owner.Since}) // the evidence is not for the user to see
	}
	return out, cmp.Or(err, ownerErr)
}

// checkReputation returns a check for each of the account's senders that is marked suspect or unsafe.
func (e *outboundExplainer) checkReputation() ([]wire.Check, error) {
	var out []wire.Check
	reputations, err := e.reputations()
	for _, s := range reputations {
		status := s.StatusAt(e.now)
		if status == relay.Safe || !e.isRelevant(s.Client) {
			continue
		}
		finding := fmt.Sprintf("%s has been marked %s for %s", describeClient(s.Client), status, e.formatElapsed(s.Since))
		if s.Reason != "" {
			finding += ": " + s.Reason
		}
		if s.By != "" {
			finding += " (set by " + s.By + ")"
		}
		if n := len(s.Evidence); n > 0 && s.Evidence[n-1].Detail != "" {
			latest := s.Evidence[n-1]
			if !e.caller.IsProvider() {
				latest.Detail = latest.CustomerDetail()
			}
			finding += fmt.Sprintf("; latest evidence: %s (%s)", latest.Detail, e.formatAgo(latest.At))
		}
		server := s.Client.Server
		if server == "" {
			server = endpoint.PasswordServer
		}
		advice := fmt.Sprintf("find and stop the source of the spam, then run: bsmtpd relay server set %s %s safe", s.Client.Login, server)
		if status == relay.Unsafe {
			if a, err := netip.ParseAddr(server); err == nil {
				advice = fmt.Sprintf("its mail to other customers on port 25 is filtered like any external mail (to reject it, run \"bsmtpd block add %s\"); %s", a, advice)
			}
			out = append(out, withQuote(endpoint.NewCheck("server", wire.Bad, advice, "%s. It is blocked from relaying, and its queued mail is on hold", finding), s.Client.String()))
			continue
		}
		out = append(out, withQuote(endpoint.NewCheck("server", wire.Bad, advice, "%s. Its mail to new recipients is rate-limited until %s", finding, relay.FormatTime(s.SuspectUntil(e.now))), s.Client.String()))
	}
	if len(out) == 0 {
		out = append(out, endpoint.NewCheck("server", wire.OK, "", "none of the account's servers is marked suspect or unsafe"))
	}
	if mail.KindOf(err) == mail.Broken {
		err = nil
	}
	return out, err
}

func (e *outboundExplainer) checkLimits() ([]wire.Check, error) {
	limits, err := e.h.Node.Relay().Limits(e.acct.Login, e.h.Relay.Plan(e.acct), e.now)
	if err != nil {
		return nil, err
	}
	var out []wire.Check
	okText := "no sending limit has been reached"
	for _, l := range limits {
		if l.Until == 0 {
			continue
		}
		if l.Server != "" { // checkReputation already reports the suspect server
			okText = fmt.Sprintf("no account limit has been reached; %s can send to new recipients again after %s", l.Scope, relay.FormatTime(l.Until))
			continue
		}
		usage := fmt.Sprintf("%d messages in 5 minutes", l.Used)
		if l.Name == relay.LimitVolume {
			usage = mail.Size(l.Used).String() + " this month"
		}
		if l.Scope != "" {
			usage += " (" + l.Scope + ")"
		}
		out = append(out, endpoint.NewCheck("limit", wire.Bad, "further mail stays queued on the customer's server until then; for details: bsmtpd relay limits "+string(e.acct.Customer()),
			"the account has sent %s and is at its sending limit until %s", usage, relay.FormatTime(l.Until)))
	}
	if len(out) == 0 {
		out = append(out, endpoint.NewCheck("limit", wire.OK, "", "%s", okText))
	}
	return out, nil
}

// Only the latest rejections of the last day are shown. A deferral needs no action unless it recurs: a deferred
// server retries within clientRetryWindow (Postfix after at most 67 minutes).
const (
	outboundRejectionLookback = 24 * time.Hour
	maxRejectionsShown        = 5
	clientRetryWindow         = 2 * time.Hour
)

func (e *outboundExplainer) checkRejections() ([]wire.Check, error) {
	rejections, err := e.h.Node.Relay().Rejections(e.acct.Login)
	if err != nil && mail.KindOf(err) != mail.Broken {
		return nil, err
	}
	var out []wire.Check
	for _, r := range rejections {
		if e.now.Sub(r.At) > outboundRejectionLookback {
			break
		}
		v, loginFailure := wire.Warn, isAccountLoginFailure(&r)
		if r.Reply.Permanent() && !loginFailure && !isFromUnknownIP(&r) && !e.isReputationRestored(&r) {
			v = wire.Bad
		}
		replyText, advice := mail.HideContent(r.Reply.String()), rejectionAdvice(&r)
		if v == wire.Warn && r.Reply.Permanent() && !isRetryable(&r) {
			advice = "sending is allowed again; the rejected mail bounced, so users must resend it"
		}
		if r.To != "" {
			replyText += " (for " + string(r.To) + ")"
		}
		finding := fmt.Sprintf("%s received this reply %s, most recently %s: %s", describeClient(r.Client), endpoint.Plural(r.Count, "time"), e.formatAgo(r.At), replyText)
		if isRetryable(&r) && (e.now.Sub(r.At) > clientRetryWindow || !loginFailure && e.wasAcceptedSince(&r)) {
			v, advice, finding = wire.OK, "", "no longer deferred: "+finding
		}
		c := withQuote(endpoint.NewCheck("refused", v, advice, "%s", finding), replyText)
		out = append(out, e.withText(c, rejectionTextKey(&r, v, e.hasCase)))
	}
	if out = append(out, e.checkWrongPort()...); len(out) == 0 {
		out = append(out, endpoint.NewCheck("refused", wire.OK, "", "no mail was rejected in the last 24 hours"))
	}
	return out, nil
}

// checkWrongPort detects a customer's server that sends outbound mail to the MX listener, which denies relaying
// even to registered servers.
func (e *outboundExplainer) checkWrongPort() []wire.Check {
	for entry := range e.rejectedAttempts() {
		if policy.ExplainAttempt(&entry.Attempt).Cause != policy.CauseRelayDenied {
			continue
		}
		c, registered, err := e.h.Node.Relay().ClientAt(entry.Client)
		if err != nil {
			continue
		}
		isOwn := registered && c.Login == e.acct.Login
		if !isOwn || e.wasAcceptedSince(&relay.RejectionCount{At: entry.At, From: entry.From}) {
			continue
		}
		replyText := entry.Reply
		return []wire.Check{withQuote(endpoint.NewCheck("refused", wire.Bad, "the server is sending outbound mail to the MX port (usually 25); configure it to use the submission port (usually 587), or add the MX listener to relay.listen",
			"%s last received this reply %s: %s", describeClient(c), e.formatAgo(entry.At), replyText), replyText)}
	}
	return nil
}

const maxSenderDomains = 3 // domains per account that rejectedAttempts searches

// checkUnregistered reports unregistered hosts that tried to send mail from the account's domains. This happens
// when a customer has a second line or their IP address changes.
func (e *outboundExplainer) checkUnregistered() ([]wire.Check, error) {
	var out []wire.Check
	var seen []netip.Addr
	for entry := range e.rejectedAttempts() {
		cause := policy.ExplainAttempt(&entry.Attempt).Cause
		viaSubmission := cause == policy.CauseUnregistered
		viaMX := cause == policy.CauseRelayDenied && e.isCustomerIP(entry.Client) // a forger is rejected just like the customer
		mayBeCustomer := viaSubmission || viaMX
		if !mayBeCustomer || slices.Contains(seen, entry.Client) {
			continue
		}
		if _, registered, err := e.h.Node.Relay().ClientAt(entry.Client); registered || err != nil {
			continue // registered since then
		}
		if len(seen) == maxRejectionsShown {
			out[len(out)-1].Found += fmt.Sprintf("; for further hosts, search the history for rejected mail from @%s", entry.From.Domain())
			break
		}
		seen = append(seen, entry.Client)
		advice := fmt.Sprintf("if this is the customer's server, register it: bsmtpd relay server add %s %s", e.acct.Login, entry.Client)
		if !viaSubmission {
			advice += "; also configure it to use the submission port (usually 587) instead of the MX port"
		}
		out = append(out, withQuote(endpoint.NewCheck("stranger", wire.Warn, advice,
			"unregistered host %s tried to send as %s %s", entry.Client, entry.From, e.formatAgo(entry.At)), fmt.Sprintf("%s (%s)", entry.Client, entry.From)))
	}
	return out, nil
}

// isCustomerIP reports whether a is one of the account's fixed IP addresses or the address of an online session.
func (e *outboundExplainer) isCustomerIP(a netip.Addr) bool {
	dir := e.h.Node.Directory()
	if login, err := dir.ByAddress(a); err == nil && login == e.acct.Login {
		return true
	}
	now, lifetime := endpoint.SessionClock(e.h.Node)
	p, err := dir.Presence(e.acct.Login, now, lifetime)
	return err == nil && slices.ContainsFunc(p.Sessions, func(s directory.Session) bool { return s.IsOnline() && s.Address == a })
}

// rejectedAttempts yields the last day's rejected attempts with a sender in the account's domains, including those
// rejected before an account was identified. It is best effort and ignores errors, which a history search reports.
// The search covers all accounts, so the checks share its result.
func (e *outboundExplainer) rejectedAttempts() iter.Seq[*history.Entry] {
	if e.rejected != nil {
		return e.rejected
	}
	var found []*history.Entry
	domains, _ := e.h.Node.Directory().DomainsOf(e.acct.Login)
	for _, d := range domains[:min(len(domains), maxSenderDomains)] {
		page, err := e.h.Node.History().Search(&history.Query{AllAccounts: true, From: history.NewPattern("@" + string(d.Name)), State: history.StateRefused,
			Verdicts: 1<<history.Reject | 1<<history.Defer, // rules out queued mail without comparing its sender
			Since:    e.now.Add(-outboundRejectionLookback)}, history.Cursor{}, endpoint.PageSize)
		if err != nil {
			break
		}
		for i := range page.Entries {
			found = append(found, &page.Entries[i])
		}
	}
	e.rejected = slices.Values(found)
	return e.rejected
}

// wasAcceptedSince reports whether outbound mail was accepted after a rejection, with the same sender and, if the
// rejection has one, the same recipient.
func (e *outboundExplainer) wasAcceptedSince(r *relay.RejectionCount) bool {
	q := &history.Query{Login: e.acct.Login, Direction: history.Outbound, Since: r.At, From: history.NewPattern(string(r.From)),
		Verdicts: 1<<history.Accept | 1<<history.Tag}
	if r.To != "" {
		q.To = history.NewPattern(string(r.To))
	}
	page, err := e.h.Node.History().Search(q, history.Cursor{}, 1)
	return err == nil && len(page.Entries) > 0 // best effort; a history search reports the error
}

// isReputationRestored reports whether the client has become safe again since the rejection.
func (e *outboundExplainer) isReputationRestored(r *relay.RejectionCount) bool {
	s, err := e.h.Node.Relay().Reputation(r.Client)
	return err == nil && s != nil && s.StatusAt(e.now) == relay.Safe && s.Since > r.At
}

// isRetryable reports whether the mail stays queued on the customer's server after a rejection, as it does after a
// deferral or an authentication failure.
func isRetryable(r *relay.RejectionCount) bool { return r.Reply.Temporary() || r.Reply.Code == 535 }

// isAccountLoginFailure reports whether a rejection is a failed login with the account's own username. Several
// devices may share that name, so mail accepted later does not show that the problem is fixed.
func isAccountLoginFailure(r *relay.RejectionCount) bool {
	return r.Client.Server == "" && (r.Reply.Code == 535 || r.Reply.Code == 454)
}

// isFromUnknownIP reports whether a rejection is a failed login from an unfamiliar IP address, which may not be the
// customer's.
func isFromUnknownIP(r *relay.RejectionCount) bool {
	return r.Cause() == relay.RejectedUnknownAddress
}

// rejectionAdvice returns the advice for a rejection that this server sent to a customer's server.
func rejectionAdvice(r *relay.RejectionCount) string {
	switch s := r.Reply.Status; {
	case s == mail.Status{4, 1, 2}:
		return "check the address for typos; if it is correct, the customer's server will retry and succeed once the domain resolves"
	case r.Reply.Code == 454:
		return "repeated failed logins from a device, such as an old phone, have locked out all clients at that IP address; " +
			"correct the device's password or turn it off, and the lockout ends within minutes"
	case isAccountLoginFailure(r):
		return fmt.Sprintf("a phone, scanner or mail client at that IP address is using the wrong password; correct it on the device. "+
			"If the password is lost, generate a new one and update all devices: bsmtpd account password %s --generate", r.Client.Login)
	case isFromUnknownIP(r):
		return "if the customer's server has moved to that IP address, correct its password; otherwise this is password guessing and no action is needed"
	case r.Reply.Code == 535:
		return fmt.Sprintf("the customer's server is using the wrong password, so mail is queuing there; "+
			"correct the password on that server, or generate a new one: bsmtpd relay server password %s %s", r.Client.Login, r.Client.Server)
	case r.Reply.Temporary():
		return "the customer's server should queue the mail and retry; a client that cannot retry needs a local mail queue"
	case s == mail.Status{5, 3, 4}:
		return "split large attachments over several messages, or share them another way"
	case s[1] == 7:
		return "the customer's server will not retry; the sender received a bounce and must resend the message once the cause is fixed"
	}
	return "the reply describes the problem with the message or address; the sender received a bounce"
}

// maxQueuesShown is the number of outbound queues that are reported individually.
const maxQueuesShown = 5

func (e *outboundExplainer) checkQueues() ([]wire.Check, error) {
	if len(e.queues) == 0 {
		return []wire.Check{endpoint.NewCheck("queue", wire.OK, "", "no outbound mail is queued")}, nil
	}
	var out []wire.Check
	for i := range e.queues[:min(len(e.queues), maxQueuesShown)] {
		q := &e.queues[i]
		finding := fmt.Sprintf("%s for %s, the oldest queued %s", endpoint.Plural(q.messages, "message"), q.Name[len("out/"):], e.formatAgo(q.oldest))
		switch {
		case q.held > 0:
			advice := "to release the mail: bsmtpd queue release --queue " + string(q.Name) + " --state hold"
			if q.hold.IsForSpam() {
				advice = fmt.Sprintf("to review the mail before you remove or release it: bsmtpd queue list --state hold --sent --account %s", e.acct.Login)
			} else if q.hold.By == relay.Actor {
				advice = fmt.Sprintf("to check it for spam: bsmtpd queue list --held-for %s; "+
					"to send it once the server is unblocked: bsmtpd queue release --held-for %[1]s", e.acct.Login)
			}
			out = append(out, withQuote(endpoint.NewCheck("queue", wire.Bad, advice, "%s; %d put on hold by %s: %s", finding, q.held, q.hold.By, e.describeReason(q.hold)), string(q.Name[len("out/"):])))
		case q.paused != nil:
			out = append(out, withQuote(endpoint.NewCheck("queue", wire.Bad, "to resume delivery: "+q.resumeCommand, "%s; %s paused delivery to this destination %s ago: %s",
				finding, q.paused.By, e.formatElapsed(q.paused.At), e.describeReason(q.paused)), string(q.Name[len("out/"):])))
		case q.Failing || q.lastReply != "":
			advice := "delivery is retried automatically; to retry now: bsmtpd queue retry " + string(q.Name)
			c := endpoint.NewCheck("queue", wire.Warn, advice, "%s; last result: %s", finding, q.lastResult())
			quote := strings.TrimSuffix(string(q.Name.Domain())+": "+cmp.Or(q.lastReply, q.LastReason), ": ")
			out = append(out, e.withResult(c, q, quote))
		default:
			out = append(out, endpoint.NewCheck("queue", wire.OK, "", "%s; awaiting delivery", finding))
		}
	}
	if more := len(e.queues) - maxQueuesShown; more > 0 {
		out = append(out, endpoint.NewCheck("queue", wire.OK, "", "mail is also queued for %s; the message history lists it", endpoint.Plural(more, "other domain")))
	}
	if e.partial {
		out = append(out, endpoint.NewCheck("queue", wire.Skipped, "", "results may be incomplete: only the first %d queued messages across all accounts were checked", maxMessageScan))
	}
	return out, nil
}

func (e *outboundExplainer) checkServers() ([]wire.Check, error) {
	if e.acct.IsMailbox() { // the user always logs in
		return nil, nil
	}
	names := directory.FormatRelayNetworks(e.acct.RelayNetworks)
	var err error
	for s := range e.h.Node.Relay().Servers(e.acct.Login, &err) {
		names = append(names, s.Name)
	}
	if err != nil && mail.KindOf(err) != mail.Broken {
		return nil, err
	}
	if len(names) == 0 {
		return []wire.Check{endpoint.NewCheck("sender", wire.Warn, fmt.Sprintf("register the server: bsmtpd relay server add %s ADDRESS", e.acct.Login),
			"the account has no registered servers; unauthenticated clients get \"554 5.7.1 relay access denied\"")}, nil
	}
	return []wire.Check{endpoint.NewCheck("sender", wire.OK, "", "registered servers: %s; other clients must authenticate", joinNames(names, 5))}, nil
}

// joinNames joins up to limit names with commas, and appends the number of any others.
func joinNames(names []string, limit int) string {
	text := ""
	for i, n := range names[:min(len(names), limit)] {
		if i > 0 {
			text += ", "
		}
		text += n
	}
	if more := len(names) - limit; more > 0 {
		text += fmt.Sprintf(" and %d more", more)
	}
	return text
}

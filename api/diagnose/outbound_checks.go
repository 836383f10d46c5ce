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
	"bsmtpd/api/finding"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// holdArgs returns the arguments that describe a hold, after the given ones.
func (e *outboundExplainer) holdArgs(h *spool.Hold, args ...any) []any {
	var reason any = e.caller.VisibleReason(h.By, h.Reason)
	if reason == "" {
		reason = i18n.T("no-reason")
	}
	return append(args, "by", h.By, "age", e.now.Sub(h.At), "reason", reason)
}

// checkMessage reports why the message named in the request is still queued.
func (e *outboundExplainer) checkMessage() (out []finding.Finding, _ error) {
	for i := range e.queues {
		q := &e.queues[i]
		m := q.requested
		switch {
		case m == nil:
		case m.Hold != nil:
			f := finding.Bad("out-message/held", e.holdArgs(m.Hold, "to", m.To[0].Address, "id", m.ID)...)
			out = append(out, f.Quoting(endpoint.ReasonForCustomer(m.Hold.By, m.Hold.Reason)))
		case q.paused != nil:
			out = append(out, finding.Bad("out-message/held/paused", e.holdArgs(q.paused, "to", m.To[0].Address, "resume", q.resumeCommand)...))
		default:
			out = append(out, q.deferred("out-message/deferred", q.lastResult(), "to", m.To[0].Address, "age", e.now.Sub(m.Arrived), "count", q.attempts(m)))
		}
	}
	return out, nil
}

func (e *outboundExplainer) checkActive() ([]finding.Finding, error) {
	if moved, err := e.h.checkMove(e.acct.Customer(), "out-"); err != nil || moved != nil {
		return moved, err
	}
	f := finding.OK("out-account/active")
	if e.acct.Inactive != "" {
		f = finding.Bad("out-account/inactive", "reason", e.caller.VisibleInactive(e.acct.Inactive))
	}
	switch {
	case e.acct.IsMailbox():
		f = f.Case("mailbox")
	case !strings.EqualFold(e.subject, string(e.acct.Login)):
		f = f.Case("subject", "subject", e.subject)
	}
	suspension, err := e.h.checkSuspension(e.acct, "out-")
	return append(only(f), suspension...), err
}

// describeClient returns a display name for a relay client, which is either a server or an account that sends with
// its own password.
func describeClient(c relay.Client) i18n.Text {
	if c.Server == "" {
		return i18n.T("client/password", "name", c.Login)
	}
	return i18n.T("client", "name", c)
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
func (e *outboundExplainer) checkReputation() (out []finding.Finding, _ error) {
	reputations, err := e.reputations()
	for _, s := range reputations {
		status := s.StatusAt(e.now)
		if status == relay.Safe || !e.isRelevant(s.Client) {
			continue
		}
		f := finding.Bad("out-server/marked", "client", describeClient(s.Client), "status", status, "age", e.now.Sub(s.Since),
			"reason", s.Reason, "by", s.By, "account", s.Client.Login, "server", cmp.Or(s.Client.Server, endpoint.PasswordServer))
		if n := len(s.Evidence); n > 0 && s.Evidence[n-1].Detail != "" {
			latest := s.Evidence[n-1]
			if !e.caller.IsProvider() {
				latest.Detail = latest.CustomerDetail()
			}
			f.Args = append(f.Args, "evidence", latest.Detail, "evidence-age", e.now.Sub(latest.At))
		}
		if status == relay.Unsafe {
			address, err := netip.ParseAddr(s.Client.Server)
			f = f.Case("unsafe", "address", i18n.If(err == nil, address))
		} else {
			f.Args = append(f.Args, "until", relay.FormatTime(s.SuspectUntil(e.now)))
		}
		out = append(out, f.Quoting(s.Client.String()))
	}
	if len(out) == 0 {
		out = only(finding.OK("out-server/ok"))
	}
	return out, endpoint.IgnoreCorrupt(err)
}

func (e *outboundExplainer) checkLimits() (out []finding.Finding, _ error) {
	limits, err := e.h.Node.Relay().Limits(e.acct.Login, e.h.Relay.Plan(e.acct), e.now)
	if err != nil {
		return nil, err
	}
	passed := finding.OK("out-limit/ok")
	for _, l := range limits {
		reached := finding.Bad("out-limit/reached", "used", l.Used, "scope", l.Scope, "until", relay.FormatTime(l.Until), "account", e.acct.Customer())
		switch {
		case l.Until == 0:
		case l.Server != "": // checkReputation already reports the suspect server
			passed = finding.OK("out-limit/ok/server", reached.Args...)
		case l.Name == relay.LimitVolume:
			out = append(out, reached.Case("volume", "used", mail.Size(l.Used)))
		default:
			out = append(out, reached)
		}
	}
	if len(out) == 0 {
		return only(passed), nil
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

func (e *outboundExplainer) checkRejections() (out []finding.Finding, _ error) {
	rejections, err := e.h.Node.Relay().Rejections(e.acct.Login)
	if endpoint.IgnoreCorrupt(err) != nil {
		return nil, err
	}
	for _, r := range rejections {
		if e.now.Sub(r.At) > outboundRejectionLookback {
			break
		}
		reply := mail.HideContent(r.Reply.String())
		if r.To != "" {
			reply += " (for " + string(r.To) + ")"
		}
		verdict, code := classifyRejection(&r, e.hasCase, e.isReputationRestored(&r))
		if e.isResolved(&r) {
			verdict, code = wire.OK, "out-refused/resolved"
		}
		f := finding.New(verdict, code, "client", describeClient(r.Client), "count", r.Count, "age", e.now.Sub(r.At),
			"account", r.Client.Login, "server", r.Client.Server)
		out = append(out, quotingOwnReply(f, reply))
	}
	if out = append(out, e.checkWrongPort()...); len(out) == 0 {
		out = only(finding.OK("out-refused/none"))
	}
	return out, nil
}

// quotingOwnReply adds a reply of this server to a finding.
func quotingOwnReply(f finding.Finding, reply string) finding.Finding {
	f.Args = append(f.Args, "reply", reply)
	if f.IsProblem() {
		f.Quote = func(locale string) string { return i18n.Reply(locale, reply) }
	}
	return f
}

// isResolved reports whether a client no longer gets a reply after which it keeps the mail.
func (e *outboundExplainer) isResolved(r *relay.RejectionCount) bool {
	switch {
	case !r.Reply.Temporary() && r.Reply.Code != 535:
		return false
	case e.now.Sub(r.At) > clientRetryWindow:
		return true
	}
	return !isAccountLoginFailure(r) && e.wasAcceptedSince(r)
}

// checkWrongPort detects a customer's server that sends outbound mail to the MX listener, which denies relaying
// even to registered servers.
func (e *outboundExplainer) checkWrongPort() []finding.Finding {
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
		f := finding.Bad("out-refused/rejected/wrong-port", "client", describeClient(c), "age", e.now.Sub(entry.At))
		return only(quotingOwnReply(f, entry.Reply))
	}
	return nil
}

const maxSenderDomains = 3 // domains per account that rejectedAttempts searches

// checkUnregistered reports unregistered hosts that tried to send mail from the account's domains. This happens
// when a customer has a second line or their IP address changes.
func (e *outboundExplainer) checkUnregistered() ([]finding.Finding, error) {
	var out []finding.Finding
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
			last := &out[len(out)-1]
			last.Args = append(last.Args, "more", entry.From.Domain())
			break
		}
		seen = append(seen, entry.Client)
		f := finding.Warn("out-stranger", "address", entry.Client, "from", entry.From, "age", e.now.Sub(entry.At))
		if viaMX {
			f = f.Case("mx")
		}
		out = append(out, f.Quoting(fmt.Sprintf("%s (%s)", entry.Client, entry.From)))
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

// isAccountLoginFailure reports whether a rejection is a failed login with the account's own username. Several
// devices may share that name, so mail accepted later does not show that the problem is fixed.
func isAccountLoginFailure(r *relay.RejectionCount) bool {
	return r.Client.Server == "" && (r.Reply.Code == 535 || r.Reply.Code == 454)
}

// classifyRejection returns the verdict and the code for a reply that this server sent to a customer's client.
func classifyRejection(r *relay.RejectionCount, hasCase, isRestored bool) (wire.Verdict, string) {
	switch status := r.Reply.Status; {
	case hasCase && r.Cause() == relay.RejectedOpenCase: // an abuse case does not end automatically
		return wire.Warn, "out-refused/deferred/case"
	case r.Reply.Code == 454:
		return wire.Warn, "out-refused/lockout"
	case isAccountLoginFailure(r):
		return wire.Warn, "out-refused/device"
	case r.Cause() == relay.RejectedUnknownAddress: // the address may not be the customer's
		return wire.Warn, "out-refused/device/unknown-ip"
	case r.Reply.Code == 535:
		return wire.Bad, "out-refused/password"
	case status == mail.Status{4, 1, 2}: // the recipient domain is not in DNS, which may last for days
		return wire.Warn, "out-refused/deferred/no-domain"
	case r.Reply.Temporary():
		return wire.Warn, "out-refused/deferred"
	case isRestored:
		return wire.Warn, "out-refused/unblocked"
	case status == mail.Status{5, 3, 4}:
		return wire.Bad, "out-refused/rejected/too-large"
	case status[1] == 7:
		return wire.Bad, "out-refused/rejected/policy"
	}
	return wire.Bad, "out-refused/rejected"
}

// maxQueuesShown is the number of outbound queues that are reported individually.
const maxQueuesShown = 5

func (e *outboundExplainer) checkQueues() (out []finding.Finding, _ error) {
	if len(e.queues) == 0 {
		return only(finding.OK("out-queue/ok/empty")), nil
	}
	for i := range min(len(e.queues), maxQueuesShown) {
		out = append(out, e.checkQueue(&e.queues[i]))
	}
	if more := len(e.queues) - maxQueuesShown; more > 0 {
		out = append(out, finding.OK("out-queue/ok/more", "count", more))
	}
	if e.partial {
		out = append(out, finding.Skipped("out-queue/unchecked", "count", maxMessageScan))
	}
	return out, nil
}

func (e *outboundExplainer) checkQueue(q *outboundQueue) finding.Finding {
	name := string(q.Name[len("out/"):])
	args := []any{"count", q.messages, "name", name, "queue", q.Name, "oldest", e.now.Sub(q.oldest), "held", q.held, "resume", q.resumeCommand}
	switch {
	case q.held > 0:
		f := finding.Bad("out-queue/held", e.holdArgs(q.hold, args...)...).Quoting(name)
		if q.hold.IsForSpam() {
			return f.Case("spam")
		}
		if q.hold.By == relay.Actor {
			return f.Case("blocked")
		}
		return f
	case q.paused != nil:
		return finding.Bad("out-queue/held/paused", e.holdArgs(q.paused, args...)...).Quoting(name)
	case q.Failing || q.lastReply != "":
		return q.deferred("out-queue/deferred", strings.TrimSuffix(string(q.Name.Domain())+": "+q.lastResult(), ": "), args...)
	}
	return finding.OK("out-queue/ok", args...)
}

func (e *outboundExplainer) checkServers() ([]finding.Finding, error) {
	if e.acct.IsMailbox() { // the user always logs in
		return nil, nil
	}
	names := directory.FormatRelayNetworks(e.acct.RelayNetworks)
	var err error
	for s := range e.h.Node.Relay().Servers(e.acct.Login, &err) {
		names = append(names, s.Name)
	}
	if endpoint.IsFatal(err) {
		return nil, err
	}
	if len(names) == 0 {
		return only(finding.Warn("out-sender/none")), nil
	}
	return only(finding.OK("out-sender/ok", "names", joinNames(names, 5))), nil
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

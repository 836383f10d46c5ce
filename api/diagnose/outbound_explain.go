package diagnose

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/finding"
	"bsmtpd/api/queues"
	"bsmtpd/api/tracking"
	"bsmtpd/api/wire"
	"bsmtpd/filter/rulebook"
	"bsmtpd/internal/i18n"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/idn"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/history"
	"bsmtpd/spool/listing"
)

// outboundChecks lists the checks for an account's outbound mail. The summary is the first result with the worst
// verdict, so likelier causes come first. Each function returns any number of results. Most are in
// outbound_checks.go.
var outboundChecks = []func(*outboundExplainer) ([]finding.Finding, error){
	(*outboundExplainer).checkDeliveryStop,
	(*outboundExplainer).checkMessage,    // the message named in the request
	(*outboundExplainer).checkActive,     // account status
	(*outboundExplainer).checkReputation, // server reputation
	(*outboundExplainer).checkRules,      // operator rules
	(*outboundExplainer).checkCases,      // open relay and abuse cases
	(*outboundExplainer).checkFixedAddresses,
	(*outboundExplainer).checkLimits,     // sending limits
	(*outboundExplainer).checkRejections, // recent rejections of the account's servers
	(*outboundExplainer).checkUnregistered,
	(*outboundExplainer).checkQueues,  // accepted mail that is queued for remote servers
	(*outboundExplainer).checkServers, // registered servers
	(*outboundExplainer).checkSendAs,  // permitted sender addresses
}

// messageChecks lists the checks for a request about one queued message. That message was already accepted, so
// rejections and sending limits are irrelevant.
var messageChecks = outboundChecks[:4]

// RegisterRelayExplain adds the outbound explanation endpoints to the API.
func (h *ExplainHandler) RegisterRelayExplain(a huma.API) {
	endpoint.NewGroup(a, "relay").ForAccount(endpoint.ByCaller).WithReadScope().Handle("GET", "/relay/explain", "explain-relay",
		"Diagnose an account's outbound mail, with a verdict and advice for each check", h.explainRelay)
}

// outboundExplainer diagnoses one account's outbound mail.
type outboundExplainer struct {
	h         *ExplainHandler
	now       mail.Time
	subject   string // the search text from the request
	acct      *directory.Account
	mailboxes []mail.Login // the account's user mailboxes, in order
	caller    endpoint.Caller
	view      *tracking.View
	hasCase   bool    // an earlier check has found an abuse case
	id        mail.ID // the message named in the request; 0 if there is none

	queues     []outboundQueue
	heldByRule map[rulebook.ID]int64 // number of the account's outbound messages held by each rule
	partial    bool                  // the queue scan stopped at maxMessageScan

	rejected iter.Seq[*history.Entry] // see rejectedAttempts; nil until it is first called
}

// outboundQueue summarizes an account's mail in one outbound queue.
type outboundQueue struct {
	spool.Queue
	messages, held int
	hold           *spool.Hold // the hold on one of the held messages
	paused         *spool.Hold // the queue's hold or suspension; nil if there is none
	resumeCommand  string      // command line that ends paused
	oldest         mail.Time
	lastReply      string       // the last result for one of the recipients
	cause          fault.Cause  // of lastResult
	failure        wire.Failure // likewise
	requested      *spool.Message
}

func (h *ExplainHandler) explainRelay(ctx context.Context, in *struct {
	Subject string `query:"of" required:"true" doc:"an account; one of its domains, addresses or servers; or the queue ID or Message-ID of a queued message"`
	Locale  string `query:"locale" enum:"en,nl" doc:"add customer-facing text in this language"`
}) (*endpoint.Response[wire.RelayExplain], error) {
	e := &outboundExplainer{h: h, now: h.Node.Now(), subject: strings.TrimSpace(in.Subject), caller: endpoint.CallerOf(ctx), heldByRule: map[rulebook.ID]int64{}}
	e.view = tracking.NewView(h.Node.Directory(), h.Node.History(), e.caller)
	login, err := e.resolveAccount()
	if err != nil {
		return nil, err
	}
	acct, err := h.Node.Directory().Account(login)
	if e.acct, err = endpoint.RequireFound(acct, err, "account", login); err != nil {
		return nil, err
	}
	if e.mailboxes, err = h.Node.Directory().MailboxLogins(login); err != nil {
		return nil, err
	}
	if err := e.scanQueues(); err != nil {
		return nil, err
	}
	checks := outboundChecks
	if e.id != 0 {
		checks = messageChecks
	}
	var all []finding.Finding
	for _, check := range checks {
		found, err := check(e)
		if err != nil {
			return nil, err
		}
		all = append(all, found...)
	}
	words := finding.Renderer{Locale: in.Locale, Args: []any{"login", login, "owner", acct.Owner, "mailbox", acct.PrimaryAddress()}}
	out := wire.RelayExplain{Of: e.subject, Account: login, At: e.now.Std(), Checks: words.Checks(all)}
	out.Verdict, out.Summary, out.Says = words.Conclude(all, "out-healthy")
	return endpoint.Respond(out), nil
}

// resolveAccount returns the account or user mailbox to which e.subject refers. A caller restricted to an account gets
// the same not-found error for any other result.
func (e *outboundExplainer) resolveAccount() (mail.Login, error) {
	c := e.caller
	login, err := e.findOwner()
	if err == nil && c.Account != "" && e.id == 0 && !c.CanSee(login) {
		login, err = e.h.Node.Directory().Customer(login)
	}
	if err == nil && login == "" {
		err = mail.Failf(mail.NotFound, "%q does not match an account, a customer's domain, address or server, or a queued outbound message%s", e.subject, e.notFoundHint())
	}
	if c.Account != "" && (err != nil || !c.CanSee(login)) {
		return "", c.NotFoundError()
	}
	return login, err
}

// notFoundHint suggests a command for a subject that was not found, such as a remote address or a message that has
// left the queue.
func (e *outboundExplainer) notFoundHint() string {
	if strings.Contains(e.subject, "@") {
		return "; to trace mail sent to this address: bsmtpd history search --sent --to " + e.subject
	}
	if a, err := netip.ParseAddr(e.subject); err == nil {
		return fmt.Sprintf("; to register it as a customer's server: bsmtpd relay server add LOGIN %s; to see the replies it received: journalctl -u bsmtpd -g %s", a, a)
	}
	if _, err := mail.ParseID(e.subject); err == nil {
		return "; if the message has left the queue: bsmtpd history show " + e.subject
	}
	return ""
}

func (e *outboundExplainer) findOwner() (mail.Login, error) {
	node := e.h.Node
	if strings.Contains(e.subject, "@") {
		a, err := mail.ParseAddress(idn.AddressToASCII(strings.Trim(e.subject, "<>")))
		if err == nil {
			d, err := node.Directory().Lookup(a)
			if err == nil && d.Account != nil && strings.HasPrefix(e.subject, "<") { // a Message-ID often uses the sender's domain
				if login, err := e.findByMessageID(); login != "" || err != nil {
					return login, err
				}
			}
			if err != nil || d.Account != nil {
				return loginOfAccount(d.Holder()), err
			}
		}
		login, merr := e.findByMessageID()
		if merr != nil || login != "" || err == nil {
			return login, merr
		}
		return "", endpoint.Invalid(err)
	}
	if a, err := netip.ParseAddr(e.subject); err == nil {
		c, _, err := node.Relay().ClientAt(a)
		if c.Login == "" && err == nil {
			return node.Directory().ByAddress(a.Unmap())
		}
		return c.Login, err
	}
	name, _, _ := strings.Cut(e.subject, "/") // a sending account, such as jansen/exchange
	if login, err := mail.ParseLogin(name); err == nil {
		if a, err := node.Directory().Account(login); err != nil || a != nil {
			return login, err
		}
	}
	if name, err := mail.ParseDomain(idn.ToASCII(e.subject)); err == nil {
		switch d, err := node.Directory().Domain(name); {
		case err != nil:
			return "", err
		case d != nil:
			return d.Login, nil
		}
	}
	id, err := mail.ParseID(e.subject)
	if err != nil {
		return "", nil
	}
	names, err := node.Spool().QueuesContaining(id)
	for _, q := range names {
		m, ok, merr := node.Spool().Message(q, id)
		if merr == nil && ok && e.canFind(&m) {
			e.id = id
			return m.Sender.Login, nil
		}
		err = cmp.Or(err, merr)
	}
	return "", err
}

// canFind reports whether m is an existing customer's outbound message that the caller may see.
func (e *outboundExplainer) canFind(m *spool.Message) bool {
	if m.Sender == nil || !e.caller.CanSee(m.Sender.Login) {
		return false
	}
	return queues.SenderAccount(e.h.Node.Directory(), m) != "" && e.view.ShowsOutbound(m)
}

func loginOfAccount(a *directory.Account) mail.Login {
	if a == nil {
		return ""
	}
	return a.Login
}

// maxHeaderScan limits how many messages one request opens to read their headers.
const maxHeaderScan = 2000

// findByMessageID searches the outbound queues for a message whose Message-ID header is e.subject, which users copy
// from their mail client. It sets e.id and returns the sender's account, or returns "" if there is no match.
func (e *outboundExplainer) findByMessageID() (login mail.Login, err error) {
	rd, want, opened := e.h.Node.Spool(), strings.Trim(e.subject, "<>"), 0
	scanned := 0 // records read; opening a message costs more and has its own limit
	for q := range rd.Queues(spool.OutboundQueue(""), &err) {
		if !q.Name.IsOutbound() {
			break
		}
		for m := range rd.NewestFirst(q.Name, 0, &err) {
			if scanned++; scanned > maxMessageScan {
				return "", err
			}
			if !e.canFind(&m) {
				continue
			}
			if opened++; opened > maxHeaderScan {
				return "", err
			}
			header, herr := listing.Header(rd, &m, "Message-ID")
			if body.IsRemoteError(herr) { // corrupt content is reported elsewhere
				return "", herr
			}
			if header != nil && strings.Trim(strings.TrimSpace(header.Get("Message-ID")), "<>") == want {
				e.id = m.ID
				return m.Sender.Login, nil
			}
		}
	}
	if mail.KindOf(err) == mail.Broken {
		err = nil
	}
	return "", err
}

// maxMessageScan limits how many message records one request scans.
const maxMessageScan = 50_000

// covers reports whether a sender is the account, or one of its user mailboxes whose mail the caller may see.
func (e *outboundExplainer) covers(sender mail.Login) bool {
	_, isMailbox := slices.BinarySearch(e.mailboxes, sender)
	return sender == e.acct.Login || isMailbox && e.caller.CanSee(sender)
}

// scanQueues collects the account's mail in the outbound queues into e.queues.
func (e *outboundExplainer) scanQueues() error {
	rd := e.h.Node.Spool()
	n := 0
	var err error
	for q := range rd.Queues(spool.OutboundQueue(""), &err) {
		if !q.Name.IsOutbound() || n > maxMessageScan {
			break
		}
		stats := outboundQueue{Queue: q}
		if e.caller.Account != "" {
			stats.LastReason = q.ConnectError()
		}
		if stats.LastReason != "" {
			stats.cause = q.Fault().Cause
			stats.failure = queues.FailureToWire(q.LastFault)
		}
		for m := range rd.Messages(q.Name, 0, &err) {
			if n++; n > maxMessageScan {
				e.partial = true
				break
			}
			if m.Sender == nil || !e.covers(m.Sender.Login) || e.acct.LocalAfter(m.Arrived) || !e.view.ShowsOutbound(&m) {
				continue
			}
			if stats.messages++; stats.oldest == 0 {
				stats.oldest = m.Arrived
			}
			if m.Hold != nil {
				stats.held, stats.hold = stats.held+1, m.Hold
				e.heldByRule[rulebook.HoldingRule(m.Hold)]++
			}
			for _, to := range m.To {
				if to.LastReply.Code != 0 || to.Deferral.Interruptions > 0 {
					stats.lastReply = to.Reason()
					stats.cause = to.Fault()
					stats.failure = queues.FailureToWire(to.StoredFault())
				}
			}
			if m.ID == e.id {
				stats.requested = &m
			}
		}
		if stats.messages > 0 {
			if suspension, serr := rd.ActiveSuspension(q.Name, e.now); serr == nil && suspension != nil {
				stats.paused, stats.resumeCommand = &suspension.Hold, "bsmtpd delivery resume "+string(suspension.Scope)
			} else if queues.IsHoldActive(q.Hold, e.now) {
				stats.paused, stats.resumeCommand = q.Hold, "bsmtpd queue release "+string(q.Name)
			}
			e.queues = append(e.queues, stats)
		}
	}
	slices.SortStableFunc(e.queues, func(a, b outboundQueue) int { return cmp.Compare(a.oldest, b.oldest) })
	if mail.KindOf(err) == mail.Broken {
		err = nil // report the messages that are not corrupt
	}
	return err
}

// attempts returns the number of delivery attempts for a message, including queue attempts that failed before the
// message could be sent.
func (q *outboundQueue) attempts(m *spool.Message) int {
	if q.Failing && m.Arrived <= q.LastAttempt {
		return max(m.Attempts, q.Failures)
	}
	return m.Attempts
}

// lastResult returns the remote server's last reply, or else the queue's last error.
func (q *outboundQueue) lastResult() string { return cmp.Or(q.lastReply, q.LastReason) }

// deferred returns the warning for mail that waits in q. It quotes the last result, unless the fault is in the object store.
func (q *outboundQueue) deferred(code, quote string, args ...any) finding.Finding {
	var result any = q.lastResult()
	if result == "" {
		result = i18n.T("not-attempted")
	}
	f := finding.Warn(code, append(args, "result", result)...)
	if q.cause.IsObjectFault() {
		return f.Case("storage", "remedy", objectFaultAdvice(q.cause))
	}
	return f.QuotingResult(quote, q.failure)
}

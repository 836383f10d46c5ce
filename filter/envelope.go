package filter

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	resolver "bsmtpd/account/recipient"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/probe"
	"bsmtpd/mail"
)

// Temporary failure replies.
var (
	replyRateLimited = mail.Reply{Code: 450, Status: mail.Status{4, 7, 1}, Text: "too many messages from your address within a minute; try again later"}
	replyVerifying   = mail.Reply{Code: 450, Status: mail.Status{4, 7, 1}, Text: "recipient verification in progress; try again in a few minutes"}
	replyHarvest     = mail.Reply{Code: 450, Status: mail.Status{4, 7, 1}, Text: "directory harvest protection: too many unknown recipients were tried, so this one is deferred; try again later"}
	replyTempFail    = mail.Reply{Code: 451, Status: mail.Status{4, 7, 1}, Text: "the message cannot be checked now; try again later"}
	replyGreylisted  = mail.Reply{Code: 452, Status: mail.Status{4, 7, 1}, Text: "your server is greylisted; try again in 5 minutes"}
)

func (tx *Transaction) checkRate(context.Context) error {
	if tx.trusted || tx.config.MessageRate == 0 {
		return nil
	}
	if allowRate(&tx.filter.messageRates, tx.clientIP, tx.config.MessageRate, tx.dryRun != nil) {
		return nil
	}
	return tx.reject("messages", policy.CauseRateLimited, replyRateLimited, "")
}

func (tx *Transaction) checkGlobalBlock(ctx context.Context) error {
	if tx.clientPending {
		return nil // see checkOriginalClient
	}
	a, err := tx.queryLists(ctx, "", tx.listQuery("", nil))
	if err != nil || !a.Blocked() || !a.Entry.Final {
		return err
	}
	return tx.reject("blocked", policy.CauseBlocked, blockReply(a.Entry), describeEntry(a.Entry))
}

// checkBlocklists checks the provider's and the customer's lists, and then the DNSBLs. An allowlisted sender is
// exempt from the DNSBLs.
func (tx *Transaction) checkBlocklists(ctx context.Context, rcpt *recipient) error {
	if tx.clientPending {
		return nil // see checkOriginalClient
	}
	a, err := tx.queryLists(ctx, rcpt.account.Login, tx.listQuery(rcpt.domain, nil))
	reject := tx.reject
	if err == nil && a.PendingAuth != nil { // an allow entry applies if the sender's domain is authenticated
		verified, tempFailed := tx.spfDomains(ctx)
		a, err = tx.queryLists(ctx, rcpt.account.Login, tx.listQuery(rcpt.domain, verified))
		if len(tempFailed) > 0 {
			reject = tx.deferForDNS
		}
	}
	switch {
	case err != nil:
		return err
	case a.PendingAuth != nil && rcpt.rules != nil: // DKIM may still authenticate it after DATA
		rcpt.allowIfVerified = true
		return nil
	case a.Blocked():
		return reject("blocked", policy.CauseBlocked, blockReply(a.Entry), describeEntry(a.Entry))
	case a.Allowed():
		rcpt.allowlisted = true
		return nil
	}
	if reply, listed := tx.checkDNSBL(ctx); listed {
		return reject("block_list", policy.CauseDNSBL, reply, "")
	}
	return nil
}

// deferForDNS is like reject, but always defers. It is used when a DNS failure leaves it unknown whether the sender
// is allowlisted.
func (tx *Transaction) deferForDNS(reason string, _ policy.Cause, r mail.Reply, detail string) error {
	if detail != "" {
		detail += "; "
	}
	return tx.reject(reason, policy.CauseDNSFailure, replyTempFail, "temporary DNS failure while checking the allowlist: "+detail+r.Text)
}

// checkDNSBL reports whether the client's DNSBL weight reaches the threshold, and if so returns the rejection
// reply.
func (tx *Transaction) checkDNSBL(ctx context.Context) (mail.Reply, bool) {
	if tx.trusted {
		return mail.Reply{}, false
	}
	s := tx.filter.dnsbl.Lookup(ctx, tx.clientIP)
	if s.Sum < tx.config.DNSBLThreshold {
		return mail.Reply{}, false
	}
	return mail.Reply{Code: 550, Status: mail.Status{5, 7, 1},
		Text: fmt.Sprintf("IP address %s is on DNS blocklists: %s; contact the lists to request removal", tx.clientIP, strings.Join(s.Lists, ", "))}, true
}

// verifyRecipient checks that the recipient exists on the customer's server, according to the customer's
// verification mode (guarantees F1, F2, F3, F17).
func (tx *Transaction) verifyRecipient(ctx context.Context, rcpt *recipient) error {
	login, mode := rcpt.account.Login, rcpt.rules.Recipients
	if mode == policy.Off || rcpt.noPush {
		return nil
	}
	r, err := tx.recipientState(rcpt)
	if err != nil {
		return err
	}
	r = r.DiscardBefore(rcpt.changedAt)
	rcpt.verifiedAt = r.Verification.Last
	status, replyText, unlisted := r.Status(), r.Verification.ReplyText, false
	if mode == policy.Listed && rcpt.isUnlisted(r) {
		// An outdated list does not show that the recipient is unknown, even during a harvest attack.
		if current, err := tx.isListCurrent(rcpt, tx.filter.deps.Now().Add(-harvestListAge)); err != nil || !current {
			return tx.rejectUnlisted(ctx, rcpt)
		}
		status, unlisted = learned.Unknown, true
	}
	if status == learned.Known {
		tx.countRecipient(rcpt, true)
		return nil
	}
	callout := mode != policy.Listed && tx.shouldCallOut(r, rcpt)
	byNetwork, atDomain, err := tx.filter.recorder.DetectHarvest(tx.clientIP, login, rcpt.domain)
	if err != nil {
		return err
	}
	byNetwork = byNetwork && !tx.trusted // a trusted server may relay for any number of senders
	// An attack on the domain does not keep the mail of an offline customer or a held queue from being stored.
	if atDomain && status != learned.Unknown {
		atDomain = !r.Domain.IsStopped && (mode == policy.Required || tx.isOnline(rcpt))
	}
	if server := r.Domain.Server; !callout && server.Behavior == learned.Unavailable {
		rcpt.refusal = server.Refusal()
	}
	exempt := inExemptHour(rcpt.addr, tx.filter.deps.Now())
	if status != learned.Unknown && !callout && (r.Domain.Server.Behavior == learned.CatchAll || exempt || !byNetwork && tx.isRetry(rcpt)) {
		return nil // deferring the recipient would not lead to its verification
	}
	switch {
	case byNetwork || atDomain:
		if atDomain {
			tx.logHarvest(rcpt)
		}
		rcpt.fromHarvester = byNetwork
		return tx.handleHarvest(ctx, rcpt, status, callout && (!byNetwork || exempt))
	case unlisted:
		return tx.rejectUnlisted(ctx, rcpt)
	case status == learned.Unknown:
		return tx.rejectUnknown(rcpt, replyText)
	case !callout:
		return nil
	}
	return tx.callOut(ctx, rcpt)
}

// shouldCallOut reports whether to verify a recipient with the customer's server now. Most customers are offline
// most of the day, and that must not delay accepting their mail.
func (tx *Transaction) shouldCallOut(r learned.Recipient, rcpt *recipient) bool {
	if r.Domain.IsStopped || r.Domain.Server.Behavior == learned.CatchAll {
		return false
	}
	available := r.Domain.Server.Behavior != learned.Unavailable
	switch rcpt.rules.Recipients {
	case policy.Required:
		return true
	case policy.WhenReachable: // only a callout shows that a silent server is back
		return available || r.Domain.Server.Refusal() == ""
	}
	return available && tx.isOnline(rcpt)
}

// isOnline reports whether a recipient's server is online, according to login events or, in the mode WhenReachable,
// the latest callout.
func (tx *Transaction) isOnline(rcpt *recipient) bool {
	if rcpt.rules.Recipients == policy.WhenReachable {
		return tx.filter.verifier.IsReachable(rcpt.account.Login, rcpt.addr.Domain())
	}
	p, err := tx.filter.deps.Directory.Presence(rcpt.account.Login, tx.filter.deps.Now(), tx.filter.deps.Limits().SessionLifetime)
	return err == nil && p.Online
}

func (tx *Transaction) callOut(ctx context.Context, rcpt *recipient) error {
	if tx.dryRun != nil {
		tx.dryRun.note = "recipient " + string(rcpt.addr) + " would now be verified with the customer's server"
		return nil
	}
	waited := tx.filter.retries.waited(tx.client.From, rcpt.addr, time.Now())
	result := tx.verify(ctx, rcpt, waited)
	switch {
	case result.Outcome != probe.Pending:
		return tx.handleCallout(rcpt, result)
	case rcpt.hasWaitedEnough(waited):
		return nil
	case result.Harvested:
		return tx.deferHarvest(rcpt)
	case rcpt.rules.Recipients == policy.WhenReachable:
		return nil
	}
	tx.filter.retries.record(tx.client.From, rcpt.addr, time.Now())
	return tx.reject("asking", policy.CauseVerifying, replyVerifying, "")
}

// verify runs a callout, and keeps a refusal for the history. waited is the time since the recipient was first
// deferred for this sender.
func (tx *Transaction) verify(ctx context.Context, rcpt *recipient, waited time.Duration) probe.Result {
	attempt := probe.FirstAttempt
	if waited >= minRetryDelay {
		attempt = probe.Retry
	} else if rcpt.fromHarvester {
		attempt = probe.FromHarvester
	}
	result := tx.filter.verifier.VerifyAttempt(ctx, rcpt.account.Login, rcpt.addr, attempt)
	rcpt.refusal = result.Refusal()
	if result.Harvested && !rcpt.fromHarvester { // the attack has more unknown recipients than callouts can confirm
		tx.countAtDomain(rcpt)
	}
	return result
}

// noteRefusals adds the first callout refusal of each account to the reasons of that account's outcomes, from where
// it reaches the history (guarantee F5). The history has one reason per account. A user mailbox gets
// none, because it would reveal another recipient.
func (sc *messageScan) noteRefusals(outcomes []policy.Outcome) {
	first := map[mail.Login]*recipient{}
	for i := range sc.rcpts {
		if rcpt := &sc.rcpts[i]; rcpt.refusal != "" && first[rcpt.holder.Login] == nil {
			first[rcpt.holder.Login] = rcpt
		}
	}
	for i := range outcomes {
		o, rcpt := &outcomes[i], first[sc.rcpts[i].holder.Login]
		if rcpt == nil {
			continue
		}
		if o.Cause == policy.CauseSpam { // leave space for the refusal
			o.Reason = briefSignals(policy.Signals(sc.findingsFor(i)))
		}
		o.Cause = cmp.Or(o.Cause, policy.CauseOther)
		o.Reason, o.Callout = policy.WithCalloutRefusal(o.Reason, rcpt.addr, rcpt.refusal)
	}
}

// newServerGrace is how long a new customer server may accept only its built-in postmaster without other recipients
// being rejected. Their mail is queued until the users have been created.
const newServerGrace = 24 * time.Hour

// mayLackUsers reports whether a callout's "no such user" came from a server whose users may not exist yet.
func (tx *Transaction) mayLackUsers(rcpt *recipient, result probe.Result) bool {
	return result.MaybeReinstalled || result.PostmasterOnly && tx.filter.isNewServer(rcpt.account.Login, rcpt.addr.Domain(), rcpt.changedAt)
}

// handleCallout answers RCPT from the result of a callout that is not pending.
func (tx *Transaction) handleCallout(rcpt *recipient, result probe.Result) error {
	if tx.mayLackUsers(rcpt, result) {
		return nil
	}
	switch result.Outcome {
	case probe.NoSuchUser:
		return tx.rejectUnknown(rcpt, result.PublicText)
	case probe.Unavailable:
		if rcpt.rules.Recipients == policy.Required {
			rcpt.refusal = "" // the reason includes it
			return tx.reject("asking", policy.CauseVerifying, replyVerifying,
				"recipient verification is required, but the customer's server is unavailable: "+result.Reply.String())
		}
	case probe.Exists:
		tx.countRecipient(rcpt, true)
	}
	return nil
}

func (tx *Transaction) rejectUnknown(rcpt *recipient, replyText string) error {
	tx.countRecipient(rcpt, false)
	tx.noteRefusal(rcpt, resolver.UnknownUser)
	if replyText != "" {
		replyText = ", which said: " + strings.ReplaceAll(replyText, "…", "...") // replies must be ASCII
	}
	return tx.reject("unknown_recipient", policy.CauseUnknownUser, mail.Reply{Code: 550, Status: mail.Status{5, 1, 1},
		Text: fmt.Sprintf("<%s>: user unknown on the recipient's server%s", rcpt.addr, replyText)}, "")
}

// checkGreylist defers mail from unknown sending servers (guarantee F4). DSNs are never greylisted, because their
// recipient has already waited.
func (tx *Transaction) checkGreylist(ctx context.Context, rcpt *recipient) error {
	if !rcpt.rules.Greylist || tx.trusted || rcpt.allowlisted || tx.client.From.IsNull() {
		return nil
	}
	spfDomain := mail.Domain("")
	verified, tempFailed := tx.spfDomains(ctx)
	if len(verified) > 0 {
		spfDomain = verified[0]
	}
	if len(tempFailed) > 0 { // otherwise a known large sender would be greylisted anew for each of its networks
		if g, err := tx.filter.recorder.PeekGreylist(rcpt.account.Login, learned.SenderKeyOf(tempFailed[0], tx.clientIP)); err != nil || g.Pass {
			return err
		}
	}
	check := tx.filter.recorder.Greylist
	if tx.dryRun != nil {
		check = tx.filter.recorder.PeekGreylist
	}
	g, err := check(rcpt.account.Login, learned.SenderKeyOf(spfDomain, tx.clientIP))
	if err != nil || g.Pass {
		return err
	}
	return tx.reject("greylist", policy.CauseGreylisted, replyGreylisted,
		fmt.Sprintf("greylisted: server first seen at %s; a later retry will be accepted", g.Entry.FirstSeen.Std().UTC().Format(time.RFC3339)))
}

// calloutRecorder stores the results of callouts to customers' servers.
type calloutRecorder struct{ f *Filter }

var _ probe.Recorder = calloutRecorder{}

func (c calloutRecorder) RecordRecipient(login mail.Login, to mail.Address, result probe.Result) {
	if c.MayLackUsers(login, to.Domain(), result) {
		return
	}
	status := learned.Known
	if result.Outcome == probe.NoSuchUser {
		status = learned.Unknown
	}
	c.logError(c.f.recorder.RecordRecipient(login, to, status, result.PublicText))
}

// MayLackUsers implements probe.Recorder.
func (c calloutRecorder) MayLackUsers(login mail.Login, domain mail.Domain, result probe.Result) bool {
	isNew := result.PostmasterOnly && c.f.isNewServer(login, domain, c.routeChangedAt(login, domain))
	return isNew || result.MaybeReinstalled
}

// routeChangedAt returns when the account or domain, and thus possibly its route, was last changed.
func (c calloutRecorder) routeChangedAt(login mail.Login, domain mail.Domain) (at mail.Time) {
	if a, err := c.f.deps.Directory.Account(login); err == nil && a != nil {
		at = a.Changed
	}
	if d, err := c.f.deps.Directory.DomainFor(domain); err == nil && d != nil {
		at = max(at, d.Changed)
	}
	return at
}

// lastStopped returns when the account's queue was last held or suspended, or 0 if that is unknown.
func (f *Filter) lastStopped(login mail.Login, domain mail.Domain) mail.Time {
	d, _ := f.deps.Learned.Domain(login, domain, f.deps.Now())
	return d.StoppedAt
}

// isNewServer reports whether a route changed or a hold ended within newServerGrace, and the server has confirmed no
// recipient since then, according to the cache.
func (f *Filter) isNewServer(login mail.Login, domain mail.Domain, changedAt mail.Time) bool {
	changedAt = max(changedAt, f.lastStopped(login, domain))
	if f.deps.Now() >= changedAt.Add(newServerGrace) {
		return false
	}
	rcpt, err := f.lastKnownRecipient(login, domain, changedAt)
	return err == nil && rcpt == ""
}

// lastKnownRecipient returns the recipient that the customer's server most recently confirmed at or after since, or
// "". It ignores postmaster and abuse, which say nothing about other users.
func (f *Filter) lastKnownRecipient(login mail.Login, domain mail.Domain, since mail.Time) (rcpt mail.Address, err error) {
	after := ""
	for range maxRecipientPages {
		batch, err := f.deps.Learned.Recipients(login, domain, after, recipientPageSize, f.deps.Now())
		if err != nil {
			return "", err
		}
		for _, n := range batch {
			if to := learned.AddressOf(n.Local, domain); n.Verification.Status == learned.Known && n.Verification.Last >= since && !to.IsOffice() {
				rcpt, since = to, n.Verification.Last
			}
		}
		if rcpt != "" || len(batch) < recipientPageSize {
			break
		}
		after = batch[len(batch)-1].Local
	}
	return rcpt, nil
}

// KnownRecipient implements probe.Recorder.
func (c calloutRecorder) KnownRecipient(login mail.Login, domain mail.Domain) mail.Address {
	rcpt, err := c.f.lastKnownRecipient(login, domain, 0)
	if err != nil {
		return ""
	}
	return rcpt
}

// Limits of the scan in lastKnownRecipient. Spam to invented addresses can fill the cache with unknown recipients.
const (
	recipientPageSize = 200
	maxRecipientPages = 50
)

func (c calloutRecorder) RecordServer(login mail.Login, domain mail.Domain, result probe.Result) {
	behavior := learned.Verifies
	switch result.Outcome {
	case probe.CatchAll:
		behavior = learned.CatchAll
	case probe.Blocked, probe.Unavailable, probe.Inconclusive:
		behavior = learned.Unavailable
	}
	c.logError(c.f.recorder.RecordServer(login, domain, behavior, result.Reply.String()))
}

func (c calloutRecorder) logError(err error) {
	if err != nil {
		c.f.deps.Log.Warn("cannot cache a recipient verification result", "error", err)
	}
}

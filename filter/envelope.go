package filter

import (
	"context"
	"fmt"
	"hash/fnv"
	"strings"
	"time"

	"bsmtpd/filter/learned"
	"bsmtpd/filter/policy"
	"bsmtpd/filter/probe"
	"bsmtpd/mail"
)

// Words for whoever must come again.
var (
	replyRateLimited = mail.Reply{Code: 450, Status: mail.Status{4, 7, 1}, Text: "too many messages from your address within a minute; try again later"}
	replyVerifying   = mail.Reply{Code: 450, Status: mail.Status{4, 7, 1}, Text: "recipient verification in progress; try again in a few minutes"}
	replyTempFail    = mail.Reply{Code: 451, Status: mail.Status{4, 7, 1}, Text: "the message cannot be checked now; try again later"}
	replyGreylisted  = mail.Reply{Code: 452, Status: mail.Status{4, 7, 1}, Text: "your server is greylisted; try again in 5 minutes"}
)

func (tx *Transaction) checkRate(context.Context) error {
	if tx.trusted || tx.config.MessageRate == 0 {
		return nil
	}
	allow := tx.filter.messageLimiter.Allow
	if tx.dryRun != nil {
		allow = tx.filter.messageLimiter.WouldAllow
	}
	if allow(time.Now(), tx.clientIP, perMinute(tx.config.MessageRate)) {
		return nil
	}
	return tx.reject("messages", replyRateLimited, "")
}

func (tx *Transaction) checkGlobalBlock(ctx context.Context) error {
	a, err := tx.queryLists(ctx, "", tx.listQuery("", nil))
	if err != nil || !a.Blocked() || !a.Entry.Final {
		return err
	}
	return tx.reject("blocked", blockReply(a.Entry), describeEntry(a.Entry))
}

// checkBlocklists asks the lists of people, and then those of DNS: whom somebody here allows is in none
// of them.
func (tx *Transaction) checkBlocklists(ctx context.Context, rcpt *recipient) error {
	a, err := tx.queryLists(ctx, rcpt.account.Login, tx.listQuery(rcpt.domain, nil))
	reject := tx.reject
	if err == nil && a.PendingAuth != nil { // it may be allowed, if it is from there
		verified, tempFailed := tx.spfDomains(ctx)
		a, err = tx.queryLists(ctx, rcpt.account.Login, tx.listQuery(rcpt.domain, verified))
		if len(tempFailed) > 0 {
			reject = tx.deferForDNS
		}
	}
	switch {
	case err != nil:
		return err
	case a.PendingAuth != nil && rcpt.rules != nil: // a signature may still prove it
		rcpt.allowIfVerified = true
		return nil
	case a.Blocked():
		return reject("blocked", blockReply(a.Entry), describeEntry(a.Entry))
	case a.Allowed():
		rcpt.allowlisted = true
		return nil
	}
	if reply, listed := tx.checkDNSBL(ctx); listed {
		return reject("block_list", reply, "")
	}
	return nil
}

// deferForDNS is refuse where DNS does not say now whether the sender is one whom somebody allows.
func (tx *Transaction) deferForDNS(reason string, r mail.Reply, detail string) error {
	return tx.reject(reason, replyTempFail, "temporary DNS failure while checking the allowlist: "+strings.TrimPrefix(detail+"; ", "; ")+r.Text)
}

// checkDNSBL reports whether DNS block lists have the client, and what it is told then.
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

// verifyRecipient finds out whether the recipient is known to the customer's server, as far as the
// customer wants that (F1, F2, F3, F17).
func (tx *Transaction) verifyRecipient(ctx context.Context, rcpt *recipient) error {
	login, mode := rcpt.account.Login, rcpt.rules.Recipients
	if mode == policy.Off || rcpt.noPush {
		return nil
	}
	r, err := tx.filter.recorder.Recipient(login, rcpt.addr)
	if err != nil {
		return err
	}
	r = r.DiscardBefore(rcpt.changedAt)
	status, replyText, unlisted := r.Status(), r.Verification.ReplyText, false
	if mode == policy.Listed && rcpt.isUnlisted(r) {
		status, unlisted = learned.Unknown, true
	}
	if status == learned.Known {
		tx.countRecipient(rcpt, true)
		return nil
	}
	callout := mode != policy.Listed && tx.shouldCallOut(r, mode, login)
	byNetwork, atDomain, err := tx.filter.recorder.DetectHarvest(tx.clientIP, login, rcpt.domain)
	if err != nil {
		return err
	}
	byNetwork = byNetwork && !tx.trusted // through a server of our own the whole world may come
	exempt := inExemptHour(rcpt.addr, tx.filter.deps.Now())
	if status != learned.Unknown && !callout && (r.Domain.Server.Behavior == learned.CatchAll || exempt) {
		return nil
	}
	switch {
	case byNetwork || atDomain:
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

// inExemptHour reports whether it is the hour in which a name that nobody knows is looked at although a
// network tries many: one in four. Else whoever has such a neighbour would never get through. Which
// of four it is changes, for there are servers that try again every four hours.
func inExemptHour(to mail.Address, now mail.Time) bool {
	hour, sum := now.Std().Unix()/3600, fnv.New32a()
	fmt.Fprint(sum, hour/4, to)
	return int64(sum.Sum32()>>30) == hour%4
}

// handleHarvest is the answer while somebody tries many names. He learns nothing from it: unknown
// ones get the same as those that nobody has asked for. Others write to such a domain, too; so
// for them the server is asked behind their back (ask), and they get through when they try again;
// or at once, in their turn, where it says of no name whether it exists.
func (tx *Transaction) handleHarvest(ctx context.Context, rcpt *recipient, status learned.Status, callout bool) error {
	if status == learned.Unknown {
		tx.countRecipient(rcpt, false)
	} else if callout && tx.dryRun == nil {
		exempt := inExemptHour(rcpt.addr, tx.filter.deps.Now())
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		if !exempt {
			cancel()
		}
		result := tx.filter.verifier.Verify(ctx, rcpt.account.Login, rcpt.addr)
		if exempt && result.Outcome > probe.NoSuchUser && result.Reply.Code != 0 { // else it was not even asked
			return tx.handleCallout(rcpt, result)
		}
	}
	return tx.reject("harvest", replyVerifying, "too many attempts to reach unknown recipients")
}

// shouldCallOut reports whether the customer's server is to be asked now. Most customers are offline
// for most of the day, and their mail must not wait for that.
func (tx *Transaction) shouldCallOut(r learned.Recipient, mode string, login mail.Login) bool {
	if r.Domain.Server.Behavior == learned.CatchAll {
		return false
	}
	if mode == policy.Required {
		return true
	}
	if r.Domain.Server.Behavior == learned.Unavailable {
		return false
	}
	p, err := tx.filter.deps.Directory.Presence(login, tx.filter.deps.Now(), tx.filter.deps.Limits().SessionLifetime)
	return err == nil && p.Online
}

func (tx *Transaction) callOut(ctx context.Context, rcpt *recipient) error {
	if tx.dryRun != nil {
		tx.dryRun.note = "recipient " + string(rcpt.addr) + " would now be verified with the customer's server"
		return nil
	}
	return tx.handleCallout(rcpt, tx.filter.verifier.Verify(ctx, rcpt.account.Login, rcpt.addr))
}

// newServerGrace is how long a new server may know its postmaster alone, who comes with it: nobody is refused for that, and
// the mail waits until somebody has added its users.
const newServerGrace = 24 * time.Hour

func (tx *Transaction) handleCallout(rcpt *recipient, result probe.Result) error {
	if result.MaybeReinstalled || result.PostmasterOnly && tx.filter.isNewServer(rcpt.account.Login, rcpt.domain, rcpt.changedAt) {
		return nil
	}
	switch result.Outcome {
	case probe.NoSuchUser:
		return tx.rejectUnknown(rcpt, result.PublicText)
	case probe.Pending:
		return tx.reject("asking", replyVerifying, "")
	case probe.Unavailable:
		if rcpt.rules.Recipients == policy.Required {
			return tx.reject("asking", replyVerifying, "recipient verification is required, but the customer's server is unavailable: "+result.Reply.String())
		}
	case probe.Exists:
		tx.countRecipient(rcpt, true)
	}
	return nil
}

func (tx *Transaction) rejectUnknown(rcpt *recipient, replyText string) error {
	tx.countRecipient(rcpt, false)
	if replyText != "" {
		replyText = ", which said: " + strings.ReplaceAll(replyText, "…", "...") // replies are in ASCII
	}
	return tx.reject("unknown_recipient", mail.Reply{Code: 550, Status: mail.Status{5, 1, 1},
		Text: fmt.Sprintf("<%s>: user unknown on the recipient's server%s", rcpt.addr, replyText)}, "")
}

// checkGreylist lets servers come again that nobody here knows (F4). A notification is delayed
// for nobody: who gets it has waited already.
func (tx *Transaction) checkGreylist(ctx context.Context, rcpt *recipient) error {
	if !rcpt.rules.Greylist || tx.trusted || rcpt.allowlisted || tx.client.From.IsNull() {
		return nil
	}
	spfDomain := mail.Domain("")
	verified, tempFailed := tx.spfDomains(ctx)
	if len(verified) > 0 {
		spfDomain = verified[0]
	}
	if len(tempFailed) > 0 { // large senders would meet us as strangers with each of their networks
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
	return tx.reject("greylist", replyGreylisted, fmt.Sprintf("greylisted: server first seen at %s; a later retry will be accepted", g.Entry.FirstSeen.Std().UTC().Format(time.RFC3339)))
}

// calloutRecorder remembers what customers' servers answer.
type calloutRecorder struct{ f *Filter }

var _ probe.Recorder = calloutRecorder{}

func (c calloutRecorder) RecordRecipient(login mail.Login, to mail.Address, result probe.Result) {
	if result.MaybeReinstalled || result.PostmasterOnly && c.f.isNewServer(login, to.Domain(), c.routeChangedAt(login, to.Domain())) {
		return
	}
	status := learned.Known
	if result.Outcome == probe.NoSuchUser {
		status = learned.Unknown
	}
	c.logError(c.f.recorder.RecordRecipient(login, to, status, result.PublicText))
}

// routeChangedAt is when a customer's server was last set.
func (c calloutRecorder) routeChangedAt(login mail.Login, domain mail.Domain) (at mail.Time) {
	if a, err := c.f.deps.Directory.Account(login); err == nil && a != nil {
		at = a.Changed
	}
	if d, err := c.f.deps.Directory.Domain(domain); err == nil && d != nil {
		at = max(at, d.Changed)
	}
	return at
}

// isNewServer reports a server that was set a moment ago, and has known nobody since, as far as is remembered.
func (f *Filter) isNewServer(login mail.Login, domain mail.Domain, changedAt mail.Time) bool {
	if f.deps.Now() >= changedAt.Add(newServerGrace) {
		return false
	}
	rcpt, err := f.lastKnownRecipient(login, domain, changedAt)
	return err == nil && rcpt == ""
}

// lastKnownRecipient is the last of the users whom a customer's server has known since a time. Its postmaster says nothing of others.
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

// They bound the addresses that are looked at for one that a server knows: spam for made-up names may be much.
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

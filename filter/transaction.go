package filter

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/msgauth"
)

// Transaction holds the filter state of one SMTP transaction, from MAIL to the end of the data.
type Transaction struct {
	filter     *Filter
	config     *parsedConfig
	client     policy.Client
	clientIP   netip.Addr
	trusted    bool       // the client is in Config.TrustedNetworks, or is an upstream MX host
	owner      mail.Login // the sending account for outbound mail; empty for inbound mail
	spf        *msgauth.SPF
	authResult *msgauth.Report // nil until the message has been authenticated
	rcpts      []recipient
	dryRun     *dryRun // nil for real mail

	handling *msgauth.Handling // what Finish counts for DMARC reports; nil if there is nothing

	clientPending bool // the client is an upstream MX host, and resolveClient has not run yet
}

// recipient holds the filter state of one recipient of a Transaction.
type recipient struct {
	addr       mail.Address
	domain     mail.Domain
	account    *directory.Account // the customer, whose settings apply
	holder     *directory.Account // see directory.Destination.Holder
	rules      *policy.Rules      // nil if filtering is disabled
	changedAt  mail.Time          // last change of the account or domain, which may have changed the server
	listExempt bool               // exempt from the recipient list; see directory.Destination.Configured
	noPush     bool               // the mail is forwarded, kept in a mailbox or routed elsewhere, not pushed to the domain's server

	forward *directory.ForwardScope // nil unless the address has a forward
	mailbox mail.Login              // the mailbox whose training by moves applies, if any

	fromHarvester bool   // the client's network has tried many unknown recipients
	refusal       string // the reply with which the customer's server refused the callout; see probe.Result.Refusal

	verifiedAt mail.Time // when the customer's server last answered for the address

	allowlisted     bool // an allowlist entry matches the sender
	allowIfVerified bool // an allow entry applies if the sender is authenticated; checkLists decides
	ownPost         bool // the account sent this message, and a mailing list returns it
}

// Begin starts a transaction for a client's MAIL command.
func (f *Filter) Begin(client policy.Client) *Transaction {
	cfg, ip := f.config.Load(), client.Addr.Addr()
	return &Transaction{filter: f, config: cfg, client: client, clientIP: ip, trusted: client.Upstream || cfg.isTrusted(ip), clientPending: client.Upstream}
}

// runCheck runs an envelope check. In a dry run, a rejection is recorded instead of returned. A check that panics
// counts as passed, because every retry would hit the same bug.
func (tx *Transaction) runCheck(name string, check func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			tx.filter.logPanic(name, p)
			err = nil
		}
	}()
	if tx.dryRun != nil {
		return tx.dryRun.runCheck(name, check)
	}
	return check()
}

// reject returns a rejection and counts it under the metric label reason. It is not counted in a dry run, or if
// checkOriginalClient will turn it into a finding.
func (tx *Transaction) reject(reason string, cause policy.Cause, r mail.Reply, detail string) error {
	if tx.dryRun != nil || tx.client.Upstream && !tx.clientPending {
		return &policy.Rejection{Reply: r, Reason: reason, Detail: detail, Cause: cause}
	}
	return tx.filter.reject(reason, cause, r, detail)
}

// countRecipient counts a recipient for harvest detection, except in a dry run. An upstream MX host is exempt,
// because its retries for unknown recipients would look like an attack on the domain.
func (tx *Transaction) countRecipient(rcpt *recipient, known bool) {
	if tx.dryRun == nil && !tx.client.Upstream {
		tx.filter.recorder.CountRecipient(tx.clientIP, rcpt.account.Login, rcpt.domain, known)
	}
}

// retainRecipients drops the recipients that CheckRecipient accepted but that are not in to. to must be in RCPT
// order.
func (tx *Transaction) retainRecipients(to []mail.Address) error {
	n := 0
	for i := range tx.rcpts {
		if n < len(to) && tx.rcpts[i].addr == to[n] {
			tx.rcpts[n] = tx.rcpts[i]
			n++
		}
	}
	if tx.rcpts = tx.rcpts[:n]; n < len(to) {
		return fmt.Errorf("recipient <%s> was not checked at RCPT", to[n])
	}
	return nil
}

// NeedsScan reports whether CheckMessage has anything to check.
func (tx *Transaction) NeedsScan() bool { return tx.client.Upstream || tx.hasFilteredRecipient() }

// hasFilteredRecipient reports whether any recipient has filtering enabled.
func (tx *Transaction) hasFilteredRecipient() bool {
	for i := range tx.rcpts {
		if tx.rcpts[i].rules != nil {
			return true
		}
	}
	return false
}

// listQuery returns the allowlist and blocklist query for the transaction's envelope.
func (tx *Transaction) listQuery(domain mail.Domain, verified []mail.Domain) lists.Query {
	return lists.Query{Client: tx.clientIP, Sender: tx.client.From, Domain: domain, AuthDomains: verified, Now: tx.filter.deps.Now()}
}

// queryLists runs a list query. It ignores damaged entries, which are reported elsewhere, and applies the rest.
func (tx *Transaction) queryLists(ctx context.Context, login mail.Login, q lists.Query) (lists.Result, error) {
	a, err := tx.filter.lists.Lookup(ctx, login, q)
	if mail.KindOf(err) == mail.Broken {
		err = nil
	}
	return a, err
}

// checkSPF returns the SPF result, which it computes on first use.
func (tx *Transaction) checkSPF(ctx context.Context) msgauth.SPF {
	if tx.spf == nil {
		spf := tx.config.auth.CheckSPF(ctx, tx.clientIP, tx.client.Helo, tx.client.From)
		tx.spf = &spf
	}
	return *tx.spf
}

// spfDomains returns the envelope sender's domain in verified if SPF passed, or in tempFailed if a DNS lookup
// failed.
func (tx *Transaction) spfDomains(ctx context.Context) (verified, tempFailed []mail.Domain) {
	switch spf := tx.checkSPF(ctx); {
	case spf.FromHELO:
	case spf.Result == msgauth.Pass:
		return []mail.Domain{spf.Domain}, nil
	case spf.Result == msgauth.TempError:
		return nil, []mail.Domain{spf.Domain}
	}
	return nil, nil
}

// VerifyAndSeal returns the authentication result for a message that is being forwarded, with an ARC set if sealer
// is not nil. It reuses the result from CheckMessage, if any.
func (tx *Transaction) VerifyAndSeal(ctx context.Context, msg policy.Message, sealer *policy.Sealer) (policy.AuthResult, error) {
	tx.resolveClient(msg)
	spf, m := tx.checkSPF(ctx), msgauth.Message{Open: msg.Open, PrependedHeaders: msg.OwnHeaders}
	if tx.authResult == nil {
		p, err := tx.authenticate(ctx, msg)
		if err != nil {
			return policy.AuthResult{}, err
		}
		tx.authResult = &p
	}
	from := tx.client.From.Domain()
	signed := slices.ContainsFunc(tx.authResult.DKIM, func(s msgauth.Signature) bool { return s.Result == msgauth.Pass && s.Domain == from })
	out := policy.AuthResult{SenderVerified: !tx.clientIP.IsValid() && !tx.isClientUnknown() || signed || spf.Result == msgauth.Pass && !spf.FromHELO}
	for _, a := range tx.authResult.DMARC.Authors {
		if a.DKIM || a.SPF {
			out.Authors = append(out.Authors, a.Domain)
		} else if a.Inconclusive {
			out.TempError = true
		}
	}
	if sealer != nil {
		var err error
		if out.Seal, err = (*msgauth.Sealer)(sealer).Seal(ctx, m, tx.authResult, time.Now()); err != nil {
			tx.filter.deps.Log.Warn("ARC sealing failed; forwarding the message without a seal", "domain", sealer.Domain, "selector", sealer.Selector, "error", err)
		}
	}
	return out, nil
}

// reverseName returns the client's forward-confirmed reverse DNS name, or "".
func (tx *Transaction) reverseName(ctx context.Context) string {
	if !tx.clientIP.IsValid() {
		return ""
	}
	return tx.config.senderDNS.reverse(ctx, tx.clientIP).Name
}

// blockReply returns the SMTP reply for mail that matches a blocklist entry.
func blockReply(e *lists.Entry) mail.Reply {
	return mail.Reply{Code: 550, Status: mail.Status{5, 7, 1}, Text: fmt.Sprintf("mail is not accepted from %s", e.Pattern)}
}

// describeEntry names an entry in the history. It omits the entry's reason, because customers and their users read that.
func describeEntry(e *lists.Entry) string {
	return fmt.Sprintf("%s entry for %s, added by %s", e.Action(), e.Pattern, e.By)
}

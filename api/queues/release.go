package queues

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/api/endpoint"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/history"
	"bsmtpd/spool/listing"
)

// maxReleaseHeaderBytes is the total size of prepended headers above which a release is split into another command.
const maxReleaseHeaderBytes = 1 << 20

// releaseQuarantine releases quarantined messages to the destinations that they would have reached had they been
// accepted.
func (h *ActionHandler) releaseQuarantine(ctx context.Context, c spool.Act) (spool.ActResult, error) {
	keys, err := h.Node.Policy().Keys()
	if err != nil {
		return spool.ActResult{}, err
	}
	r := releaser{h: h, keys: keys, by: c.By, reason: c.Reason, onlyRecipient: endpoint.CallerOf(ctx).Address}
	r.name = cmp.Or(string(endpoint.CallerOf(ctx).Mailbox), c.By)
	cmd, size := spool.ReleaseQuarantine{By: c.By, Reason: c.Reason}, 0
	propose := func() error {
		if len(cmd.Items) == 0 {
			return nil
		}
		out, err := h.Node.ReleaseQuarantine(ctx, cmd)
		r.add(out)
		cmd.Items, size = nil, 0
		return err
	}
	for _, target := range c.Items {
		item, err := r.prepare(ctx, target)
		if err != nil {
			return r.total, err
		}
		if item == nil {
			continue
		}
		cmd.Items = append(cmd.Items, *item)
		if size += len(item.PrependHeaders); size > maxReleaseHeaderBytes {
			if err := propose(); err != nil {
				return r.total, err
			}
		}
	}
	err = propose()
	return r.total, err
}

// releaser holds the state of one releaseQuarantine call.
type releaser struct {
	h             *ActionHandler
	keys          []policy.Key
	by, reason    string
	name          string       // by, as the customer knows it
	onlyRecipient mail.Address // release only to this recipient; empty for all recipients

	total spool.ActResult
}

func (r *releaser) add(a spool.ActResult) {
	r.total.Done += a.Done
	r.total.Missing += a.Missing
	r.total.Refused = append(r.total.Refused, slices.Compact(a.Refused)...) // both queues of a full account give the same error
}

// prepare forwards a quarantined message for the recipients that have a forward. For the remaining recipients, it
// returns the target queues and updated headers, or nil if none remain. For a missing or corrupt message it returns
// an item without targets, so that the command reports the problem.
func (r *releaser) prepare(ctx context.Context, item spool.Item) (*spool.ReleaseItem, error) {
	out := &spool.ReleaseItem{Item: item}
	msg, ok, err := r.h.Node.Spool().Message(item.Queue, item.ID)
	if !ok || mail.KindOf(err) == mail.Broken {
		return out, nil
	}
	if err != nil {
		return nil, err
	}
	out.SkipBytes = msg.SkipBytes
	if out.PrependHeaders, err = r.h.releasedHeaders(&msg, r.keys, r.name); err != nil {
		return nil, err
	}
	holder, err := r.h.Node.Directory().Account(item.Queue.Login())
	if endpoint.IsFatal(err) {
		return nil, err
	}
	var forwards []*forwardPlan
	for i := range msg.To {
		to := &msg.To[i]
		if r.onlyRecipient != "" && !strings.EqualFold(string(to.Address), string(r.onlyRecipient)) {
			continue
		}
		d, err := r.h.Node.Directory().Lookup(to.Address)
		if endpoint.IsFatal(err) {
			return nil, err
		}
		if fwd, err := r.planForward(&msg, to, d, out); err != nil {
			return nil, err
		} else if fwd != nil {
			forwards = mergePlans(forwards, fwd)
		} else {
			out.Targets, _ = recipient.Delivery{Queue: ownQueue(item.Queue.Login(), holder, d), To: mail.Recipient{Address: to.Address}}.AddTo(out.Targets)
		}
	}
	var result spool.ActResult
	for _, fwd := range forwards {
		if err := r.forward(ctx, &msg, fwd, &result); err != nil {
			return nil, err
		}
	}
	if len(out.Targets) > 0 { // the release command will count the message
		result.Done = 0
	}
	if r.add(result); len(out.Targets) == 0 && result.Done+result.Missing+len(result.Refused) > 0 {
		return nil, nil
	}
	return out, nil
}

// ownQueue returns the push queue or the mailbox of login, for a recipient with destination d. holder is the record of
// login, or nil if it is damaged. The recipient's domain may have been removed or moved to another account since the
// message arrived. Like queued mail, the message then stays with the original account.
func ownQueue(login mail.Login, holder *directory.Account, d directory.Destination) spool.QueueName {
	otherOwner := d.Domain != nil && d.Domain.Login != login // the domain's kind then does not apply to this account
	return spool.InboundQueue(login, holder != nil && holder.IsMailbox() || d.InMailbox() && !otherOwner || d.Kind == directory.NoSuchMailbox)
}

// forwardPlan holds the destinations of a released message for a group of recipients whose mail is forwarded.
type forwardPlan struct {
	recipients []mail.Address
	targets    []spool.Target
	copies     []spool.Copy
	records    []history.Forward
}

// planForward returns the plan for one recipient, or nil if their mail is not forwarded. item supplies the headers
// for the recipient's local copy.
func (r *releaser) planForward(msg *spool.Message, to *spool.Recipient, d directory.Destination, item *spool.ReleaseItem) (*forwardPlan, error) {
	if d.Account == nil || d.Account.Login != msg.Queue.Login() && d.Holder().Login != msg.Queue.Login() {
		return nil, nil
	}
	start, err := r.h.peekMessage(msg)
	if err != nil {
		return nil, err
	}
	targets, copies, record, err := r.h.Forwarding.ReleaseTargets(msg, to, spool.Copy{PrependHeaders: item.PrependHeaders, SkipBytes: item.SkipBytes}, start)
	if len(targets) == 0 || err != nil {
		return nil, err
	}
	plan := &forwardPlan{recipients: []mail.Address{to.Address}, targets: targets, copies: copies}
	if record.Login != "" { // otherwise the address has got a mailbox of its own
		plan.records = []history.Forward{record}
	}
	return plan, nil
}

// mergePlans adds plan to plans. Plans that share a destination are merged, so that the destination receives the
// message only once.
func mergePlans(plans []*forwardPlan, plan *forwardPlan) (out []*forwardPlan) {
	for _, p := range plans {
		if p.overlaps(plan) {
			p.merge(plan)
			plan = p
		} else {
			out = append(out, p)
		}
	}
	return append(out, plan)
}

func (p *forwardPlan) overlaps(other *forwardPlan) bool {
	return slices.ContainsFunc(other.targets, func(t spool.Target) bool {
		return slices.ContainsFunc(t.To, func(r mail.Recipient) bool { return p.hasTarget(t.Queue, r.Address) })
	})
}

func (p *forwardPlan) hasTarget(q spool.QueueName, a mail.Address) bool {
	return slices.ContainsFunc(p.targets, func(t spool.Target) bool {
		return t.Queue == q && slices.ContainsFunc(t.To, func(r mail.Recipient) bool { return r.Address == a })
	})
}

func (p *forwardPlan) merge(other *forwardPlan) {
	p.recipients, p.records = append(p.recipients, other.recipients...), append(p.records, other.records...)
	for n, t := range other.targets {
		for _, to := range t.To {
			if !p.hasTarget(t.Queue, to.Address) {
				p.targets, p.copies = recipient.Delivery{Queue: t.Queue, To: to}.AddWithCopy(p.targets, p.copies, other.copies[n])
			}
		}
	}
}

// forward proposes the command that carries out a forwardPlan, and records the outcome in result.
func (r *releaser) forward(ctx context.Context, msg *spool.Message, fwd *forwardPlan, result *spool.ActResult) error {
	arrival := history.Arrival{Forwards: fwd.records, Decisions: make([]history.Decision, len(fwd.targets))}
	for i := range arrival.Decisions {
		arrival.Decisions[i].Reason = "released by " + r.name
	}
	entries, err := r.h.Node.History().Lookup(history.AttemptID{ID: msg.ID}, msg.Queue.Login())
	if err == nil && len(entries) > 0 { // otherwise the original SMTP client is unknown
		arrival.Client, arrival.Helo = entries[0].Client, entries[0].Helo
		r.inheritFingerprint(&arrival, &entries[0], fwd.targets)
	}
	_, err = r.h.Node.ForwardQuarantined(ctx, spool.ForwardQuarantined{Item: spool.Item{Queue: msg.Queue, ID: msg.ID}, Recipient: fwd.recipients[0], OtherRecipients: fwd.recipients[1:], Targets: fwd.targets, Copies: fwd.copies,
		By: r.by, Reason: r.reason}, arrival)
	var mailErr *mail.Error
	switch kind := mail.KindOf(err); {
	case err == nil:
		result.Done = 1
	case kind == mail.NotFound:
		result.Missing = 1
	case (kind == mail.OverQuota || kind == mail.Conflict) && errors.As(err, &mailErr):
		result.Refused = append(result.Refused, msg.ID.String()+": "+mailErr.Error())
	default:
		return err
	}
	return nil
}

// inheritFingerprint passes the fingerprint of a released message on to the copies that stay with its customer.
func (r *releaser) inheritFingerprint(arrival *history.Arrival, original *history.Entry, targets []spool.Target) {
	// Otherwise the record describes another recipient's copy, and this one may be quarantined for a file.
	isRecordOfCopy := original.Verdict == history.Quarantine
	dir := r.h.Node.Directory()
	customer, err := dir.Customer(original.Login)
	if err != nil || !isRecordOfCopy || original.Fingerprint == "" {
		return
	}
	arrival.Fingerprint = []byte(original.Fingerprint)
	for i, t := range targets {
		if !t.Queue.IsOutbound() {
			owner, err := dir.Customer(t.Queue.Login())
			arrival.Decisions[i].HasFingerprint = err == nil && owner == customer
		}
	}
}

// peekMessage returns the first maxPeekBytes of a message, which include its header, as a policy.Message that can be
// opened repeatedly. The result is incomplete if the message is damaged. A failure of the object store is an error,
// because the checks for loops and forged authors need the header.
func (h *ActionHandler) peekMessage(msg *spool.Message) (policy.Message, error) {
	var prefix []byte
	content, err := h.Node.Spool().Open(msg)
	if err == nil {
		defer content.Close()
		prefix, err = io.ReadAll(io.LimitReader(content, maxPeekBytes))
	}
	if body.IsRemoteError(err) {
		return policy.Message{}, err
	}
	return policy.Message{Open: func() io.Reader { return bytes.NewReader(prefix) }, Size: int64(len(prefix))}, nil
}

// maxPeekBytes limits how much of a message is read to inspect its header.
const maxPeekBytes = 1 << 20

// releasedHeaders returns the headers to prepend to a released message. The filter summary is rewritten to accept
// the message and to name who released it, and the spam flag is removed. This keeps the customer's server from
// treating the message as spam again.
func (h *ActionHandler) releasedHeaders(msg *spool.Message, keys []policy.Key, by string) (string, error) {
	headers := policy.StripSpamFlag(msg.PrependHeaders)
	sum, before, after, found := policy.CutSummary(headers)
	if !found || len(keys) == 0 || len(keys[0].Secret) < policy.MinSecretBytes {
		return headers, nil
	}
	header, err := listing.Header(h.Node.Spool(), msg, policy.IdentityFields()...)
	if err != nil && (header == nil || body.IsRemoteError(err)) {
		return "", err
	}
	sum.Verdict, sum.Node, sum.At = policy.Accept, h.NodeName, h.Node.Now()
	reason := "released by " + by
	if sum.Reason != "" {
		reason += "; quarantined for: " + sum.MarkedReason
	}
	sum.Reason = reason
	return before + sum.Header(keys[0], policy.IdentityOf(header.Get)) + after, nil
}

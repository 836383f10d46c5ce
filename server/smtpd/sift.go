package smtpd

import (
	"context"
	"crypto/tls"
	"fmt"
	"math"
	"net/netip"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Filter says what of the mail that strangers bring may come in.
type Filter interface {
	// CheckConnection may refuse a client before it is greeted.
	CheckConnection(client netip.Addr) error
	// Begin begins with a message, when its sender is named.
	Begin(v policy.Client) Visit
	// IsForgedHeader reports whether a field of a stranger's message, which is one of those in which
	// this server speaks, would be taken for its own.
	IsForgedHeader(field []byte) bool
}

// Visit is one message on its way through the filter. Its errors are *policy.Rejection, or else
// faults, for which the client is asked to come again. It limits its time itself; ctx ends when
// the server stops.
type Visit interface {
	// CheckSender may refuse the message for who sends it.
	CheckSender(ctx context.Context) error
	// CheckRecipient may refuse it for whom it is. d is a customer.
	CheckRecipient(ctx context.Context, to mail.Address, d directory.Destination) error
	// VerifyAndSeal says who has sent the message, for those who pass it on; by seals it. nil: nobody does.
	VerifyAndSeal(ctx context.Context, text policy.Message, by *policy.Sealer) (policy.AuthResult, error)
	// CheckForward applies the spoofing check of a customer who receives the message through another
	// customer's forward. Seen must have been called.
	CheckForward(ctx context.Context, text policy.Message, to mail.Address, d directory.Destination) (policy.Outcome, error)
	// NeedsScan reports whether a recipient wants the message to be looked at. It costs time.
	NeedsScan() bool
	// CheckMessage says what becomes of it for each of its recipients, in their order. Recipient has
	// let them pass, and perhaps others who do not get the message all the same.
	CheckMessage(ctx context.Context, to []mail.Address, text policy.Message) ([]policy.Outcome, error)
}

// passes is the Filter and Visit of a server that has none.
type passes struct{}

func (passes) CheckConnection(netip.Addr) error                                          { return nil }
func (passes) Begin(policy.Client) Visit                                                 { return passes{} }
func (passes) IsForgedHeader([]byte) bool                                                { return false }
func (passes) CheckSender(context.Context) error                                         { return nil }
func (passes) CheckRecipient(context.Context, mail.Address, directory.Destination) error { return nil }
func (passes) NeedsScan() bool                                                           { return false }
func (passes) CheckMessage(context.Context, []mail.Address, policy.Message) ([]policy.Outcome, error) {
	return nil, nil
}
func (passes) VerifyAndSeal(context.Context, policy.Message, *policy.Sealer) (policy.AuthResult, error) {
	return policy.AuthResult{}, nil
}
func (passes) CheckForward(context.Context, policy.Message, mail.Address, directory.Destination) (policy.Outcome, error) {
	return policy.Outcome{}, nil
}

// sifted is a message as it is stored: for whom, what is another in each copy, and what the
// history is told.
type sifted struct {
	targets []spool.Target
	copies  []spool.Copy // as targets; none: all are alike
	arrival history.Arrival
	sent    *relay.Submission // what a customer sends; nil: nothing of it leaves
}

// visitor is who has begun to bring a message.
func (s *session) visitor(from mail.Address) policy.Client {
	v := policy.Client{Addr: netip.AddrPortFrom(s.client, 0), Helo: s.helo, From: from}
	if state, ok := s.conn.TLS(); ok {
		v.TLS, v.Cipher = tls.VersionName(state.Version), tls.CipherSuiteName(state.CipherSuite)
	}
	return v
}

// sift puts the outcomes for all recipients into targets. SMTP has one reply for all: so the
// message is refused only if nobody wants it. Otherwise it goes into the quarantine of those
// who would refuse it, for nobody may be told later: its sender may be forged.
func (t *transaction) sift(outcomes []policy.Outcome) (sifted, error) {
	if len(outcomes) == 0 && len(t.onward) == 0 {
		return sifted{targets: t.targets()}, nil
	}
	if len(outcomes) != len(t.to) {
		return sifted{}, fmt.Errorf("the filter returned %d outcomes for %d recipients", len(outcomes), len(t.to))
	}
	refused := 0
	for i := range outcomes {
		switch o := &outcomes[i]; o.Verdict {
		case policy.Defer:
			return sifted{}, &policy.Rejection{Reply: o.Reply, Reason: reasonFilter, Detail: o.Reason}
		case policy.Reject:
			refused++
		}
	}
	if refused == len(outcomes) {
		o := &outcomes[0]
		return sifted{}, &policy.Rejection{Reply: o.Reply, Reason: reasonFilter, Detail: o.Reason}
	}
	var out sifted
	for i, o := range outcomes {
		own, part := copyFor(o)
		queue, on := t.queues[i], t.onward[t.to[i].Address]
		switch {
		case on == nil:
		case on.way == nil:
			to := t.to[i]
			to.Address = on.back
			if on.copy.From != "" {
				own, to.Notify = on.copy, mail.NotifyNever
			}
			out.add(queue, to, own, part)
			continue
		case on.leaves:
			out.passOn(on, t.to[i], part, own)
			continue
		case o.Verdict == policy.Tag && !on.keeps():
			o.Verdict = policy.Quarantine // he does not look into his queue
		}
		if o.Verdict >= policy.Quarantine {
			queue = spool.QuarantineQueue(queue.Login())
		}
		out.add(queue, t.to[i], own, part)
	}
	return out, nil
}

// copyFor returns the copy and the history record that result from an outcome.
func copyFor(o policy.Outcome) (spool.Copy, history.Decision) {
	return spool.Copy{PrependHeaders: o.PrependHeaders, SkipBytes: o.SkipBytes, Expires: o.QuarantineUntil, QuarantineLimit: o.QuarantineLimit},
		history.Decision{Verdict: history.Verdict(o.Verdict), Score: int64(math.Round(o.Score * 100)), Reason: o.Reason}
}

// add names a recipient in a queue. A customer gets one copy: what one of his domains wants marked is
// marked in it.
func (f *sifted) add(queue spool.QueueName, to mail.Recipient, c spool.Copy, part history.Decision) {
	verdict := part.Verdict
	part.Verdict = min(verdict, history.Quarantine)
	at := slices.IndexFunc(f.targets, func(t spool.Target) bool { return t.Queue == queue })
	if at < 0 {
		f.targets = append(f.targets, spool.Target{Queue: queue, To: []mail.Recipient{to}})
		f.copies = append(f.copies, c)
		f.arrival.Decisions = append(f.arrival.Decisions, part)
		return
	}
	t := &f.targets[at]
	if i := slices.IndexFunc(t.To, func(r mail.Recipient) bool { return r.Address == to.Address }); i >= 0 { // two forwards lead there
		t.To[i].Notify = unionNotify(t.To[i].Notify, to.Notify)
	} else {
		t.To = append(t.To, to)
	}
	capacity := max(f.copies[at].QuarantineLimit, c.QuarantineLimit)
	if verdict > f.arrival.Decisions[at].Verdict {
		f.copies[at], f.arrival.Decisions[at] = c, part
	}
	f.copies[at].QuarantineLimit = capacity
}

// fit leaves fields out where there is no room for those of all copies, or where they are shorter
// than what they stand for, which the spool refuses; and says how many octets there are. A message
// for hundreds of customers is better unmarked for some of them than refused.
func (f *sifted) fit() (all int64) {
	for i := range f.copies {
		c := &f.copies[i]
		if n := int64(len(c.PrependHeaders)); all+n > allFields || c.SkipBytes > n {
			c.PrependHeaders, c.SkipBytes = "", 0
		}
		all += int64(len(c.PrependHeaders))
	}
	return all
}

// check says that a copy's fields are whole header fields, so that the header goes on behind
// them.
func (f *sifted) check() error {
	for _, c := range f.copies {
		if len(c.PrependHeaders) > maxFields || !areFields(c.PrependHeaders) {
			return fmt.Errorf("headers added by the filter are malformed or exceed %d octets", maxFields)
		}
	}
	return nil
}

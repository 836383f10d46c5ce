package session

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/history"
)

// Queued mail is stored again if its recipient has since been given a mailbox or has lost its route in a mailbox domain.
// So is outbound mail for a customer's domain, unless it follows the MX records; see hosted.go. That takes two commands:
// one stores the copy and one settles the original. As with an SMTP push, a crash between the two steps or a lost
// response to the first causes a duplicate.

var (
	mailboxFull  = mail.Reply{Code: 452, Status: mail.Status{4, 2, 2}, Text: "the recipient's mailbox is full"}
	sharesCopies = storedReply("the address now leads to other recipients of the message")
	noRequireTLS = mail.Reply{Code: 550, Status: mail.Status{5, 7, 30}, Text: "REQUIRETLS is not supported for mail to this provider's customers"}
)

// storeLocally stores j for its recipients' queues and forwards, and records a synthetic SMTP reply for each. A full
// mailbox defers the mail, because it may have space later. Only a full member of a group bounces, so that the others
// need not wait. If a recipient's destination has changed again, storeLocally does nothing and returns false.
func (e *env) storeLocally(j *job, refused map[spool.QueueName]int64) bool {
	byQueue := map[spool.QueueName][]spool.Recipient{}
	var forwarded []spool.Recipient
	served := map[string]bool{} // by readerOf
	for _, r := range j.to {
		if e.isForwarded(r.Address) {
			forwarded = append(forwarded, r)
			continue
		}
		dest, err := e.Directory.Lookup(r.Address)
		if err != nil || dest.Account == nil {
			return false
		}
		isOwnMailbox := dest.InMailbox() && dest.Account.Login == e.queue.Login()
		if e.queue.IsAccount() && !isOwnMailbox {
			return false
		}
		served[readerOf(r.Address, dest)] = true
		queue := recipient.QueueOf(r.Address, dest)
		byQueue[queue] = append(byQueue[queue], r)
	}
	for _, queue := range slices.Sorted(maps.Keys(byQueue)) {
		e.moveToQueue(j.part(byQueue[queue]...), queue, refused)
	}
	for _, r := range forwarded {
		one := j.part(r)
		if err := e.storeForwarded(one, served); err != nil {
			e.recordStored(one, spool.EnqueueResult{}, err)
		}
	}
	return true
}

// isForwarded reports whether a recipient of outbound mail has a forward here. It also returns true if that cannot be
// determined now, so that storeForwarded defers this recipient alone. The forwards of other mail were expanded when it
// arrived.
func (e *env) isForwarded(to mail.Address) bool {
	if !e.queue.IsOutbound() {
		return false
	}
	res, err := e.Forwards.Resolve(to)
	if errors.As(err, new(*policy.Rejection)) { // an invalid SRS address
		return false
	}
	return err != nil || res.Expansion != nil || res.Move == directory.MoveClosed
}

// moveToQueue stores j in a customer's queue or mailbox and records the result. refused holds the size of the smallest
// message that each queue has refused, which avoids replicating a large body that the quota would then reject.
func (e *env) moveToQueue(j *job, queue spool.QueueName, refused map[spool.QueueName]int64) {
	if j.msg.TLS == mail.TLSRequired && queue.IsAccount() {
		e.decideAll(j, noRequireTLS)
		return
	}
	if size, isKnown := refused[queue]; isKnown && j.msg.Size >= size {
		e.decideAll(j, mailboxFull)
		return
	}
	m := j.msg
	m.To = j.to
	var copies []spool.Copy
	if m.IsJunk() { // the new body starts with these headers, but the mark counts only in PrependHeaders
		copies = []spool.Copy{{PrependHeaders: m.PrependHeaders, SkipBytes: int64(len(m.PrependHeaders))}}
	}
	targets := []spool.Target{{Queue: queue, To: m.Envelope().To}}
	res, err := e.store(&m, spool.EnqueueFiltered{Enqueue: spool.Enqueue{Targets: targets}, Copies: copies}, nil)
	if err == nil && res.ID == 0 && !m.IsJunk() { // wanted mail may still fit, by evicting spam
		refused[queue] = m.Size
	}
	e.recordStored(j, res, err)
}

// readerOf identifies who gets one copy of a message for the address a: its user mailbox, or else the address itself.
func readerOf(a mail.Address, d directory.Destination) string {
	if d.User != nil {
		return string(d.User.Login)
	}
	return string(a)
}

// storeForwarded stores j, which has one recipient, for those targets of that recipient's forward that are not in
// served, and adds them to it. It records the result unless it returns an error.
func (e *env) storeForwarded(j *job, served map[string]bool) error {
	data, err := e.State.Open(&j.msg)
	if err != nil {
		return err
	}
	header, err := io.ReadAll(io.LimitReader(data, mimeparse.MaxHeaderBytes))
	if data.Close(); err != nil {
		return err
	}
	to := &j.to[0]
	res, err := e.Forwards.Resolve(to.Address)
	switch {
	case err != nil: // not wrapped, because mail.Unavailable would end the session
		return fmt.Errorf("expand the forward of %s: %v", to.Address, err)
	case res.Expansion == nil:
		return fmt.Errorf("the account of %s is being moved, or its forward has just been removed", to.Address)
	}
	x := res.Expansion
	members := len(x.Targets)
	x.Targets = slices.DeleteFunc(x.Targets, func(t relay.Target) bool { return served[readerOf(t.To, t.Destination)] })
	if len(x.Targets) == 0 {
		e.decideAll(j, sharesCopies)
		return nil
	}
	start := policy.Message{Open: func() io.Reader { return bytes.NewReader(header) }, Size: j.msg.Size}
	targets, copies, err := e.Forwards.RerouteTargets(&res, &j.msg, to, start)
	if err != nil {
		return fmt.Errorf("prepare the forward of %s: %v", to.Address, err)
	}
	hasReader := res.User != nil || res.Kind == directory.Mailbox || x.Includes(res.Address)
	if res.Expansion == nil && len(x.Targets) < members && !hasReader { // a member has the message, so the owner gets no copy
		e.decideAll(j, sharesCopies)
		return nil
	}
	var forwards []history.Forward
	if res.Expansion != nil {
		forwards = append(forwards, res.Record())
		if skipped := res.Expansion.Skipped; len(skipped) > 0 { // rerouted mail has no history
			e.Log.Info("destinations of a forward skipped", "id", j.msg.ID, "address", string(to.Address), "skipped", skipped)
		}
	}
	mayBounce := res.HasIndependentMembers() && !j.msg.From.IsNull() && to.Notify.OnFailure()
	c := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Targets: targets}, Copies: copies, AllOrNone: !mayBounce}
	out, err := e.store(&j.msg, c, forwards)
	if err == nil && out.ID != 0 {
		for _, d := range res.Deliveries(mail.Recipient{}) {
			served[readerOf(d.To.Address, d.Destination)] = true
		}
	}
	e.recordStored(j, out, err)
	return nil
}

// store stores m as a new message for the targets of ef. Canceling the session does not interrupt it, because the
// outcome would then be unknown.
func (e *env) store(m *spool.Message, ef spool.EnqueueFiltered, forwards []history.Forward) (spool.EnqueueResult, error) {
	ef.Authenticated = m.Authenticated
	c := &ef.Enqueue
	c.Size = m.Size
	c.Envelope = m.Envelope()
	c.Envelope.To = nil
	for _, t := range c.Targets {
		c.Envelope.UTF8 = c.Envelope.UTF8 || slices.ContainsFunc(t.To, func(r mail.Recipient) bool { return r.Address.NeedsUTF8() })
	}
	data, err := e.State.Open(m)
	if err != nil {
		return spool.EnqueueResult{}, err
	}
	defer data.Close()
	ctx, cancel := context.WithTimeout(context.WithoutCancel(e.control.ctx), reportRetryBudget)
	defer cancel()
	return e.Mailboxes.Enqueue(ctx, ef, forwards, data)
}

// recordStored records the result of storing j.
func (e *env) recordStored(j *job, res spool.EnqueueResult, err error) {
	reply := mailboxFull
	switch {
	case body.IsRemoteError(err):
		e.postBodyError(j, err)
		return
	case err != nil:
		e.Log.Warn("cannot deliver to mailbox; will retry", "queue", e.queue, "id", j.msg.ID, "error", err)
		reply = systemDeferral("the recipient's mailbox is currently unavailable")
		if mail.KindOf(err) == mail.Unavailable { // outcome unknown; continuing could duplicate more messages
			e.control.halt()
		}
	case res.ID != 0 && e.queue.IsOutbound():
		reply = storedReply(fmt.Sprintf("the domain is hosted locally; stored as %s", res.ID))
	case res.ID != 0:
		reply = storedReply(fmt.Sprintf("the address now leads to a mailbox; stored as %s", res.ID))
	}
	e.decideAll(j, reply)
}

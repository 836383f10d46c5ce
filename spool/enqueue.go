package spool

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	"bsmtpd/mail"
)

// SeparateCopiesVersion is the protocol version from which several targets of a message may name the same outbound
// queue. Their copies can then differ in envelope sender, headers and account.
const SeparateCopiesVersion = 24

// RepeatedTargets returns the indexes of the targets whose outbound queue an earlier target also names. Each takes an ID.
func (c *Enqueue) RepeatedTargets() (indexes []int) {
	for i, t := range c.Targets {
		if t.Queue.IsOutbound() && slices.ContainsFunc(c.Targets[:i], func(earlier Target) bool { return earlier.Queue == t.Queue }) {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// IDOf returns the ID of the copy for target i.
func (r *EnqueueResult) IDOf(i int) mail.ID { return cmp.Or(r.Targets[i].ID, r.ID) }

// AllDefer reports whether full accounts defer the whole message. Nothing was stored then.
func (r *EnqueueResult) AllDefer() bool {
	return len(r.Targets) > 0 && !slices.ContainsFunc(r.Targets, func(t TargetResult) bool { return !t.Defers })
}

// WaitingQuarantine returns the index of a quarantine that has refused the message c but could accept it later, or -1.
func (r *EnqueueResult) WaitingQuarantine(c *Enqueue) int {
	for i, t := range r.Targets[:min(len(r.Targets), len(c.Targets))] {
		fitsLater := t.Refusal == OverQuota && c.Size <= t.Quota
		mayAccept := fitsLater || t.Refusal == OtherTargetRefused
		if mayAccept && c.Targets[i].Queue.IsQuarantine() {
			return i
		}
	}
	return -1
}

// Enqueue is like EnqueueUntracked for a message whose copies do not differ.
func (txn *Txn) Enqueue(c Enqueue, body []byte) (EnqueueResult, error) {
	return txn.EnqueueUntracked(EnqueueFiltered{Enqueue: c}, body)
}

// EnqueueUntracked is like EnqueueFiltered for a message that has no history. No target may be a quarantine.
func (txn *Txn) EnqueueUntracked(ef EnqueueFiltered, body []byte) (EnqueueResult, error) {
	for _, t := range ef.Enqueue.Targets {
		if err := t.Queue.checkDeliverable(); err != nil {
			return EnqueueResult{}, err
		}
	}
	return txn.EnqueueFiltered(ef, body)
}

// EnqueueNotice queues a generated message. It does nothing if the message has no targets, so that a command can
// record a fact even when there are no recipients to notify.
func (txn *Txn) EnqueueNotice(c Enqueue, body []byte) (EnqueueResult, error) {
	if len(c.Targets) == 0 {
		return EnqueueResult{}, nil
	}
	return txn.Enqueue(c, body)
}

// EnqueueFiltered stores a message as one record for each target and one shared body. A target that is over
// quota is refused. If another target is accepted, the refused recipients fail. If no target is accepted,
// nothing is stored. With AllOrNone, nothing is stored unless every target is accepted. The recipients of an account
// that defers when full never fail; see keepDeferred.
//
// The sender of quarantined mail may be forged. So if only quarantines would receive the message and another target
// is refused, the whole message is refused. This avoids both a bounce and the silent loss of mail for which no
// bounce was requested. The quarantine size limit applies only to a message that no other queue receives.
//
// body is the complete body, unless the command refers to a staged or shared one.
func (txn *Txn) EnqueueFiltered(ef EnqueueFiltered, body []byte) (EnqueueResult, error) {
	c := &ef.Enqueue
	if err := errors.Join(c.validate(txn, body), ef.validate()); err != nil {
		return EnqueueResult{}, err
	}
	out, accepted, err := ef.chargeTargets(txn)
	if err != nil {
		return EnqueueResult{}, err
	}
	if !accepted {
		return out, c.dropStaged(txn) // the DSN in c.SettlesDSN stays pending
	}
	if c.SettlesDSN != nil {
		if err := txn.deleteDSN(*c.SettlesDSN); err != nil {
			return EnqueueResult{}, err
		}
	}
	out.ID = txn.NewID()
	for _, i := range c.RepeatedTargets() {
		out.Targets[i].ID = txn.NewID()
	}
	id, err := c.storeBody(txn, body, out.ID, len(c.Targets))
	if err != nil {
		return EnqueueResult{}, err
	}
	for i := range c.Targets {
		t := &c.Targets[i]
		msg := ef.messageFor(txn, i, out.IDOf(i), id)
		if out.Targets[i].Refusal != Accepted {
			if err := txn.failRefused(&msg, out.Targets[i].Refusal); err != nil {
				return EnqueueResult{}, err
			}
			continue
		}
		switch {
		case t.Queue.IsOutbound():
			msg.Expires = txn.Now.Add(txn.Settings.OutboundLifetime)
		case t.Queue.IsQuarantine():
			msg.Expires = max(ef.copyFor(i).Expires, txn.Now)
		}
		msg.mergeCopies()
		if err := txn.insert(&msg); err != nil {
			return EnqueueResult{}, err
		}
		if t.Queue.IsQuarantine() {
			txn.Flow.Quarantined++
		} else {
			txn.Flow.In++
		}
	}
	return out, nil
}

// chargeTargets charges the message to each target that is to store it, and reports whether there is any.
func (ef *EnqueueFiltered) chargeTargets(txn *Txn) (out EnqueueResult, accepted bool, err error) {
	c := &ef.Enqueue
	out.Targets = make([]TargetResult, len(c.Targets))
	for i, t := range c.Targets {
		if t.Queue.Login() == "" {
			continue
		}
		if out.Targets[i], err = txn.Charge(t.Queue, ef.sizeFor(i)); err != nil {
			return out, false, err
		}
	}
	if txn.Since(ForwardingVersion) && slices.ContainsFunc(out.Targets, TargetResult.HasFailed) {
		c.omitKeptCopies(out.Targets)
	}
	if txn.ChargeOverQuota != nil && slices.ContainsFunc(out.Targets, TargetResult.isDeferred) {
		if kept, err := ef.keepDeferred(txn, &out); err != nil || !kept {
			return out, false, err
		}
		c.omitKeptCopies(out.Targets) // a forward may lead to one of these accounts
	}
	if ef.AllOrNone && slices.ContainsFunc(out.Targets, TargetResult.HasFailed) {
		return out, false, ef.refuseAccepted(txn, &out)
	}
	if !slices.ContainsFunc(out.Targets, func(r TargetResult) bool { return r.Refusal == Accepted }) {
		return out, false, nil
	}
	isRejected, err := ef.rejectQuarantineOnly(txn, &out)
	return out, !isRejected, err
}

// isDeferred reports whether the target needs the message, but its account is full and defers mail.
func (r TargetResult) isDeferred() bool { return r.Refusal == OverQuota && r.Defers }

// keepDeferred accepts the copies for accounts that defer when full, because one reply covers all recipients. It defers
// the whole message instead, and returns false, if no other queue would deliver it, or if such an account is already over
// its quota. That limits the excess to one message.
func (ef *EnqueueFiltered) keepDeferred(txn *Txn, out *EnqueueResult) (kept bool, err error) {
	isDelivered := len(ef.Enqueue.acceptedAddresses(out.Targets)) > 0
	isOver := slices.ContainsFunc(out.Targets, func(r TargetResult) bool { return r.isDeferred() && r.IsOver })
	if !isDelivered || isOver || ef.AllOrNone {
		for i := range out.Targets {
			out.Targets[i].Defers = true
		}
		return false, ef.refuseAccepted(txn, out)
	}
	for i, t := range ef.Enqueue.Targets {
		if !out.Targets[i].isDeferred() {
			continue
		}
		if err := txn.ChargeOverQuota(t.Queue, ef.sizeFor(i)); err != nil {
			return false, err
		}
		out.Targets[i] = TargetResult{}
	}
	return true, nil
}

// copyFor returns the Copy for target i, or the zero Copy if there is none.
func (ef *EnqueueFiltered) copyFor(i int) Copy {
	if len(ef.Copies) == 0 {
		return Copy{}
	}
	return ef.Copies[i]
}

// sizeFor returns the size in bytes of the message as target i receives it.
func (ef *EnqueueFiltered) sizeFor(i int) int64 {
	c := ef.copyFor(i)
	size := ef.Enqueue.Size + int64(len(c.PrependHeaders)) - c.SkipBytes
	if _, ok := ef.Received.offsetIn(&c, ef.Enqueue.Size); ok {
		size += int64(idClauseBytes)
	}
	return size
}

func (ef *EnqueueFiltered) validate() error {
	if len(ef.Copies) != 0 && len(ef.Copies) != len(ef.Enqueue.Targets) {
		return invalidf("%d copies for %d queues", len(ef.Copies), len(ef.Enqueue.Targets))
	}
	for _, c := range ef.Copies {
		if err := c.validate(ef.Enqueue.Size); err != nil {
			return err
		}
	}
	return nil
}

func (c *Copy) validate(bodySize int64) error {
	if c.SkipBytes < 0 || c.SkipBytes > bodySize || c.SkipBytes > int64(len(c.PrependHeaders)) {
		return invalidf("cannot skip %d of %d message bytes for %d bytes of prepended headers", c.SkipBytes, bodySize, len(c.PrependHeaders))
	}
	if len(c.PrependHeaders) > MaxPrependBytes || c.PrependHeaders != "" && !strings.HasSuffix(c.PrependHeaders, "\r\n") {
		return invalidf("invalid prepended headers: %d bytes (limit %d); each must end with CRLF", len(c.PrependHeaders), MaxPrependBytes)
	}
	return nil
}

// rejectQuarantineOnly reports whether a message that only quarantines have accepted must be refused, because all
// of them are full or because another target was refused. If so, it updates out.Targets.
func (ef *EnqueueFiltered) rejectQuarantineOnly(txn *Txn, out *EnqueueResult) (bool, error) {
	results, otherRejected := slices.Clone(out.Targets), false
	for i, t := range ef.Enqueue.Targets {
		otherRejected = otherRejected || results[i].Refusal != Accepted && !t.Queue.IsQuarantine()
	}
	for i, t := range ef.Enqueue.Targets {
		if results[i].Refusal != Accepted {
			continue
		}
		if !t.Queue.IsQuarantine() {
			return false, nil
		}
		q, err := txn.loadQueue(t.Queue)
		if err != nil {
			return false, err
		}
		maxBytes := ef.copyFor(i).QuarantineLimit
		switch {
		case q.Bytes+ef.sizeFor(i) > maxBytes:
			results[i] = TargetResult{Refusal: OverQuota, Usage: q.Bytes, Quota: maxBytes}
		case otherRejected:
			results[i].Refusal = OtherTargetRefused
		default:
			return false, nil
		}
	}
	out.Targets = results
	return true, nil
}

// refuseAccepted refunds the accepted targets, and marks them as refused because of another target.
func (ef *EnqueueFiltered) refuseAccepted(txn *Txn, out *EnqueueResult) error {
	txn.RefundsUnstored = true
	defer func() { txn.RefundsUnstored = false }()
	for i, t := range ef.Enqueue.Targets {
		if out.Targets[i].Refusal != Accepted {
			continue
		}
		out.Targets[i].Refusal = OtherTargetRefused
		if t.Queue.Login() == "" {
			continue
		}
		if err := txn.Refund(t.Queue, ef.sizeFor(i), 1); err != nil {
			return err
		}
	}
	return nil
}

func (c *Enqueue) validate(txn *Txn, body []byte) error {
	n := 0
	seen := make(map[QueueName]bool, len(c.Targets))
	for _, t := range c.Targets {
		mayRepeat := t.Queue.IsOutbound() && txn.Since(SeparateCopiesVersion)
		switch {
		case !t.Queue.Valid():
			return invalidf("%q is not a queue", t.Queue)
		case len(t.To) == 0:
			return invalidf("the message has no recipient in queue %s", t.Queue)
		case seen[t.Queue] && !mayRepeat:
			return invalidf("queue %s is named twice", t.Queue)
		}
		seen[t.Queue] = true
		n += len(t.To)
	}
	switch {
	case n == 0 || n > MaxRecipients:
		return invalidf("the message has %d recipients; expected 1 to %d", n, MaxRecipients)
	case c.SharedBody != 0:
		return nil
	case c.Staged == 0 && (int64(len(body)) != c.Size || len(body) > ChunkBytes):
		return invalidf("the body has %d bytes and a declared size of %d; bodies above %d bytes must be staged", len(body), c.Size, ChunkBytes)
	case c.Staged == 0:
		return nil
	}
	size, err := txn.bodies().StagedSize(c.Staged)
	if err == nil && size != c.Size {
		err = invalidf("body %s has %d bytes, expected %d", c.Staged, size, c.Size)
	}
	return err
}

// DeferEnqueue discards a message that another package has decided to defer, including its staged body. It returns
// reply as the result's Deferral.
func (txn *Txn) DeferEnqueue(ef EnqueueFiltered, reply mail.Reply) (EnqueueResult, error) {
	if id := ef.Enqueue.Staged; id != 0 { // if the command is a duplicate, the body may already belong to a queued message
		if _, err := txn.bodies().StagedSize(id); err != nil {
			return EnqueueResult{}, err
		}
	}
	return EnqueueResult{Deferral: &reply}, ef.Enqueue.dropStaged(txn)
}

// dropStaged deletes the staged body, if any, of a message that is not accepted.
func (c *Enqueue) dropStaged(txn *Txn) error {
	if c.Staged == 0 {
		return nil
	}
	return txn.bodies().Release(c.Staged)
}

func (c *Enqueue) storeBody(txn *Txn, body []byte, id mail.ID, refs int) (BodyID, error) {
	if c.SharedBody != 0 {
		for range refs {
			if err := txn.retainBody(c.SharedBody); err != nil {
				return 0, err
			}
		}
		return c.SharedBody, nil
	}
	if c.Staged == 0 {
		return id, txn.bodies().Put(id, body, refs)
	}
	return c.Staged, txn.bodies().CommitStaged(c.Staged, refs)
}

// messageFor builds the message record for target i.
func (ef *EnqueueFiltered) messageFor(txn *Txn, i int, id mail.ID, body BodyID) Message {
	e, t := &ef.Enqueue.Envelope, &ef.Enqueue.Targets[i]
	c := ef.copyFor(i).WithQueueID(&ef.Received, id, ef.Enqueue.Size)
	msg := Message{ID: id, Queue: t.Queue, From: e.From, Return: e.Return, EnvID: e.EnvID, UTF8: e.UTF8,
		EightBit: e.EightBit, Size: ef.sizeFor(i), Arrived: txn.Now, Body: body, PrependHeaders: c.PrependHeaders, SkipBytes: c.SkipBytes, Tracked: ef.Tracked, To: make([]Recipient, len(t.To))}
	for i, r := range t.To {
		msg.To[i] = Recipient{Address: r.Address, Original: r.Original, Notify: r.Notify}
		if r.Forwarding != nil && txn.Since(ForwardingVersion) {
			f := *r.Forwarding
			f.KeptFor = nil
			f.From = cmp.Or(f.From, e.From)
			msg.To[i].Forwarding = &f
		}
	}
	if t.Queue.IsOutbound() {
		msg.From, msg.Sender, msg.TLS = cmp.Or(c.From, msg.From), c.Sender, c.TLS
	}
	if c.Spam != "" {
		msg.Spam = []byte(c.Spam)
	}
	msg.Hold = c.Hold
	msg.Authenticated = ef.Authenticated
	msg.OriginalTo = t.OriginalTo
	return msg
}

// HoldEnqueued holds a message that the current command has put into its queue. Unlike ActHold, it does not
// wait for a delivery session to end, because no session can have read what this command has added.
func (txn *Txn) HoldEnqueued(msg *Message, h *Hold) error {
	q, err := txn.loadQueue(msg.Queue)
	if err != nil {
		return err
	}
	if msg.Hold == nil {
		q.Held++
	}
	msg.Hold = h
	return errors.Join(txn.putMessage(msg), txn.putQueue(q))
}

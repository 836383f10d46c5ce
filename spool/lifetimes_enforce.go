package spool

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

// Age alone never bounces a customer's mail. A message bounces when an attempt fails after it has reached its
// domain's queue lifetime, and only if the queue was retried throughout the preceding day. To verify this, the
// leader checks the queue periodically with EnforceLifetimes during the message's last day. The day starts over if
// a check finds that the queue is stopped or not being retried, or if the check is late because all nodes were down
// or the clock jumped.
const (
	lifetimeCheckInterval = 30 * time.Minute // time between two checks
	maxLifetimeCheckGap   = 2 * time.Hour    // a longer gap counts as an interruption
	drainWindow           = time.Hour        // a queue counts as draining for this long after a delivery
)

// EnforceLifetimes is the command that checks queues, records delay warnings and bounces mail according to the
// domains' Lifetimes. Items that no longer qualify are skipped.
type EnforceLifetimes struct {
	Check    []QueueName `cbor:"1,keyasint,omitempty"`
	Warn     []Item      `cbor:"2,keyasint,omitempty"` // Warn and Suppress are as in WarnDelayed
	Suppress []Item      `cbor:"3,keyasint,omitempty"`
	Bounce   []Item      `cbor:"4,keyasint,omitempty"`
}

// Len returns the total number of queues and messages in c.
func (c *EnforceLifetimes) Len() int {
	return len(c.Check) + len(c.Warn) + len(c.Suppress) + len(c.Bounce)
}

// EnforceResult is the result of an EnforceLifetimes.
type EnforceResult struct {
	Delayed []Item `cbor:"1,keyasint,omitempty"` // items from Warn and Suppress that were marked as warned
	Bounced []Item `cbor:"2,keyasint,omitempty"` // items that bounced for some or all recipients
}

// lifetimeChecker decides which recipients in one queue are delayed or expired at a given time.
type lifetimeChecker struct {
	q         *Queue
	now       mail.Time
	lifetimes map[mail.Domain]*DomainLifetimes
	hosted    HostedName
	stopped   bool // delivery is held, suspended, or blocked by a lease or a local fault

	lastRegular mail.Time    // every route with mail has had a regular attempt since this time
	routes      []RouteState // those with mail; nil when applying a command before BoundsVersion
}

// lastRegularAttempt returns the start of the last attempt on a route of q that is known not to be a fast retry.
func (q *Queue) lastRegularAttempt(r RouteState) mail.Time {
	if r.LastCause == CauseFastRetry {
		return min(q.LastLoginTrigger, r.LastAttempt)
	}
	return r.LastAttempt
}

// hasLocalFault reports whether the last attempt says nothing about the server. One unreadable message does not count.
func (q *Queue) hasLocalFault() bool {
	last := q.Fault()
	concernsOneMessage := last.Cause == fault.Body && last.IsDeferral()
	return !last.Cause.PermitsExpiry() && !concernsOneMessage
}

func (r Reader) newLifetimeChecker(q *Queue, records []DomainLifetimes, now mail.Time) (*lifetimeChecker, error) {
	s, err := r.ActiveSuspension(q.Name, now)
	lc := &lifetimeChecker{q: q, now: now, hosted: r.HostedName, lifetimes: map[mail.Domain]*DomainLifetimes{}}
	lc.stopped = s != nil || q.isHeld(now) || q.hasLocalFault()
	for i := range records {
		lc.lifetimes[records[i].Domain] = &records[i]
	}
	split, splitErr := r.Split(q.Name)
	lc.lastRegular = q.lastRegularAttempt(q.Route())
	for _, route := range split.Routes {
		if route.Next != 0 {
			lc.lastRegular = min(lc.lastRegular, q.lastRegularAttempt(route))
			lc.routes = append(lc.routes, route)
		}
	}
	if lc.routes == nil {
		lc.routes = []RouteState{q.Route()}
	}
	return lc, errors.Join(err, splitErr)
}

// hasFailedAtAge reports whether delivery to r failed in an attempt that began when msg was at least age old. Local
// faults do not count.
func (lc *lifetimeChecker) hasFailedAtAge(msg *Message, r *Recipient, age time.Duration) bool {
	ended := lc.q.Claim == nil && lc.q.LastAttempt >= msg.Arrived.Add(age) // an expired claim has no known outcome
	hasFailed := lc.q.Failing || r.LastReply != mail.Reply{}
	return age != 0 && !lc.stopped && ended && hasFailed && r.Fault().PermitsExpiry()
}

// isDraining reports whether the queue has delivered mail recently. A whole queue counts as failing if one of its
// routes fails, so the remaining mail may not have been tried yet.
func (lc *lifetimeChecker) isDraining() bool {
	return lc.q.LastSuccess.Add(drainWindow) > lc.q.LastAttempt
}

// isDelayed reports whether a delay warning is due for r.
func (lc *lifetimeChecker) isDelayed(msg *Message, r *Recipient) bool {
	domain := lc.lifetimes[lc.hosted.of(r.Address)]
	return domain != nil && !msg.DelayWarned && !msg.From.IsNull() && r.Notify.OnDelay() &&
		msg.Hold.lastActive(lc.now) < lc.q.LastAttempt && lc.hasFailedAtAge(msg, r, domain.Lifetimes.DelayAfter)
}

// isExpired reports whether msg must now bounce for r.
func (lc *lifetimeChecker) isExpired(msg *Message, r *Recipient) bool {
	domain := lc.lifetimes[lc.hosted.of(r.Address)]
	if domain == nil || lc.isDraining() || r.Deferral.Skipped {
		return false
	}
	maxAge := domain.Lifetimes.MaxAge
	deadline := max(domain.GraceUntil, msg.Hold.lastActive(lc.now).Add(expiryGrace), msg.Arrived.Add(maxAge))
	return deadline <= lc.lastRegular && lc.hasFailedAtAge(msg, r, maxAge) && !lc.awaitsAttempt(msg, r, deadline)
}

// awaitsAttempt reports whether the attempts since deadline have left r out, although its server may accept it. The
// spool does not know which route r uses.
func (lc *lifetimeChecker) awaitsAttempt(msg *Message, r *Recipient, deadline mail.Time) bool {
	dead := 0
	for i := range lc.routes {
		route := &lc.routes[i]
		if route.Failing && acceptsMailUntil(route.LastSuccess, msg) <= lc.now {
			dead++
		}
	}
	if r.isUntried() {
		return len(lc.routes) > 0 && dead == 0
	}
	hasOldReply := r.Deferral.History.Backoffs > 0 && r.Deferral.At < deadline
	// A route can count as failing while its rejected addresses take turns.
	rejectsAddresses := slices.ContainsFunc(lc.routes, func(route RouteState) bool {
		return route.Refusals.Addresses.RetriedAt.Add(expiryGrace) > lc.now
	})
	mayAccept := dead < len(lc.routes) || rejectsAddresses
	return hasOldReply && mayAccept
}

// needsCheck reports whether msg has reached the last day of its lifetime for r, and a periodic check of r's domain
// is due.
func (lc *lifetimeChecker) needsCheck(msg *Message, r *Recipient) bool {
	domain := lc.lifetimes[lc.hosted.of(r.Address)]
	return domain != nil && domain.Lifetimes.MaxAge != 0 && msg.Arrived.Add(domain.Lifetimes.MaxAge-expiryGrace) <= lc.now && domain.CheckedAt.Add(lifetimeCheckInterval) <= lc.now
}

func anyRecipient(msg *Message, match func(*Message, *Recipient) bool) bool {
	return slices.ContainsFunc(msg.To, func(r Recipient) bool { return match(msg, &r) })
}

// AgingMessage is a message that needs an EnforceLifetimes command.
type AgingMessage struct {
	Message
	NeedsCheck bool // its queue belongs in EnforceLifetimes.Check
	Delayed    bool
	Expired    bool
}

// AgingMessages yields the messages that need a check, a delay warning or a bounce, by queue and in order of
// arrival.
func (r Reader) AgingMessages(now mail.Time, err *error) iter.Seq[AgingMessage] {
	return func(yield func(AgingMessage) bool) {
		for records := range r.scanLifetimes([]byte(lifetimesPrefix), err) {
			more, scanErr := r.yieldAging(records, now, yield)
			if scanErr != nil && !mail.IsUndecodable(scanErr) { // a damaged record must not hide other queues
				*err = scanErr
				return
			}
			if !more {
				return
			}
		}
	}
}

func (r Reader) yieldAging(records []DomainLifetimes, now mail.Time, yield func(AgingMessage) bool) (more bool, err error) {
	q, _, err := r.Queue(records[0].Queue)
	if err != nil || q.Messages == 0 {
		return true, err
	}
	lc, err := r.newLifetimeChecker(&q, records, now)
	if err != nil {
		return true, err
	}
	minAge, check := MaxLifetime, true
	for _, record := range records {
		if record.Lifetimes.DelayAfter != 0 {
			minAge = min(minAge, record.Lifetimes.DelayAfter)
		}
		if record.Lifetimes.MaxAge != 0 {
			minAge = min(minAge, record.Lifetimes.MaxAge-expiryGrace)
		}
	}
	for msg := range r.Messages(q.Name, 0, &err) {
		if msg.Arrived.Add(minAge) > now {
			break
		}
		aging := AgingMessage{Message: msg, NeedsCheck: check && anyRecipient(&msg, lc.needsCheck), Delayed: anyRecipient(&msg, lc.isDelayed), Expired: anyRecipient(&msg, lc.isExpired)}
		if check = check && !aging.NeedsCheck; (aging.NeedsCheck || aging.Delayed || aging.Expired) && !yield(aging) {
			return false, nil
		}
	}
	return true, err
}

// Apply performs the checks, bounces and delay warnings. isCurrent reports whether a record still belongs to the
// domain for which it was created; stale records are deleted.
func (c EnforceLifetimes) Apply(txn *Txn, isCurrent func(*DomainLifetimes) (bool, error)) (out EnforceResult, err error) {
	if n := c.Len(); n < 1 || n > MaxItems {
		return out, invalidf("cannot process %d queues and messages in one command; use 1 to %d", n, MaxItems)
	}
	seen := map[QueueName]*lifetimeChecker{} // only used for lookups, so map order does not matter
	check := func(name QueueName) (lc *lifetimeChecker, err error) {
		if seen[name] == nil {
			seen[name], err = checkLifetimes(txn, name, isCurrent)
		}
		return seen[name], err
	}
	each := func(items []Item, done *[]Item, do func(*lifetimeChecker, *Message) (bool, error)) error {
		for _, it := range items {
			lc, err := check(it.Queue)
			if err != nil {
				return err
			}
			msg, ok, err := Reader{R: txn.Tx}.Message(it.Queue, it.ID)
			if err == nil && ok {
				ok, err = do(lc, &msg)
			}
			if err != nil && !mail.IsUndecodable(err) { // the next delivery session reports a damaged record
				return err
			}
			if ok && err == nil {
				*done = append(*done, it)
			}
		}
		return nil
	}
	for _, name := range c.Check {
		if _, err := check(name); err != nil {
			return out, err
		}
	}
	suppress := func(lc *lifetimeChecker, msg *Message) (bool, error) { return lc.warnDelayed(txn, msg, false) }
	warn := func(lc *lifetimeChecker, msg *Message) (bool, error) { return lc.warnDelayed(txn, msg, true) }
	bounce := func(lc *lifetimeChecker, msg *Message) (bool, error) { return lc.bounceExpired(txn, msg) }
	if err = each(c.Bounce, &out.Bounced, bounce); err == nil {
		err = each(c.Suppress, &out.Delayed, suppress)
	}
	if err == nil {
		err = each(c.Warn, &out.Delayed, warn)
	}
	return out, err
}

// checkLifetimes records a periodic check of a queue and returns its lifetimeChecker. It restarts the grace period
// if retries were interrupted since the previous check.
func checkLifetimes(txn *Txn, name QueueName, isCurrent func(*DomainLifetimes) (bool, error)) (*lifetimeChecker, error) {
	r := Reader{R: txn.Tx, HostedName: txn.HostedName}
	q, _, err := r.Queue(name)
	if mail.IsUndecodable(err) {
		return &lifetimeChecker{q: &q}, nil // without lifetimes, so nothing is delayed or expired
	}
	if err != nil {
		return nil, err
	}
	records, err := r.queueLifetimes(name)
	if err != nil {
		return nil, err
	}
	lc, err := r.newLifetimeChecker(&q, records, txn.Now)
	if err != nil {
		return nil, err
	}
	if !txn.Since(BoundsVersion) {
		lc.routes = nil
	}
	for i := range records {
		record := &records[i]
		if lc.stopped || txn.Now.Sub(record.CheckedAt) > maxLifetimeCheckGap || txn.Now.Sub(q.LastAttempt) > txn.Settings.Retry+maxLifetimeCheckGap {
			record.GraceUntil = txn.Now.Add(expiryGrace)
		}
		record.CheckedAt = txn.Now
		current, err := isCurrent(record)
		if err == nil && current {
			err = putLifetimes(txn.Tx, record)
		} else if err == nil {
			delete(lc.lifetimes, record.Domain)
			err = txn.DeleteLifetimes(name, record.Domain)
		}
		if err != nil {
			return nil, err
		}
	}
	if txn.LeasedUntil != nil && name.IsAccount() {
		until, err := txn.LeasedUntil(name)
		lc.stopped = lc.stopped || until > txn.Now
		return lc, err
	}
	return lc, nil
}

// unreachableText is the reason that senders get in place of a network error, which would reveal the customer's address.
func (txn *Txn) unreachableText() string {
	return txn.Wording("the recipient's mail server is unreachable", "the recipient's mail server is not reached")
}

func (lc *lifetimeChecker) warnDelayed(txn *Txn, msg *Message, notify bool) (bool, error) {
	var to []DSNRecipient
	for _, r := range msg.To {
		if !lc.isDelayed(msg, &r) {
			continue
		}
		rcpt := DSNRecipient{Address: r.Address, Original: r.Original, Action: NotifyDelayed, Cause: FailRemote,
			Reply: r.LastReply, LastAttempt: lc.q.LastAttempt, Forwarding: r.Forwarding}
		if rcpt.Reply.Code == 0 {
			rcpt.Reply = mail.Reply{Text: txn.unreachableText()}
		}
		if domain := lc.lifetimes[lc.hosted.of(r.Address)]; domain.Lifetimes.MaxAge != 0 {
			rcpt.RetryUntil = max(msg.Arrived.Add(domain.Lifetimes.MaxAge), domain.GraceUntil)
		}
		to = append(to, rcpt)
	}
	if len(to) == 0 {
		return false, nil
	}
	if notify && !txn.isForged(msg) {
		if err := txn.addDSN(msg, to); err != nil {
			return false, err
		}
	}
	msg.DelayWarned = true
	return true, txn.putMessage(msg)
}

// bounceExpired bounces the expired recipients of msg and reports whether there were any. Like recipients that a
// server has rejected, they are kept in the trash and can be requeued.
func (lc *lifetimeChecker) bounceExpired(txn *Txn, msg *Message) (bool, error) {
	var expired, withheld, remaining []Recipient
	for _, r := range msg.To {
		if !lc.isExpired(msg, &r) {
			remaining = append(remaining, r)
			continue
		}
		wasRejected := r.LastReply.Permanent()
		reason := txn.unreachableText()
		if r.LastReply.Code != 0 {
			reason = txn.Wording("last reply: ", "its server said: ") + r.LastReply.String()
		}
		domain := lc.lifetimes[lc.hosted.of(r.Address)]
		format := txn.Wording("mail for %s expires after %s in the queue; %s", "mail for %s waits no longer than %s; %s")
		text := truncateText(fmt.Sprintf(format, domain.Domain, mail.FormatDuration(domain.Lifetimes.MaxAge), reason))
		txn.setReply(&r, mail.Reply{Code: 451, Status: mail.Status{4, 4, 7}, Text: text}, fault.Generated)
		if wasRejected && txn.isForged(msg) {
			withheld = append(withheld, r)
		} else {
			expired = append(expired, r)
		}
	}
	if len(remaining) == len(msg.To) {
		return false, nil
	}
	err := errors.Join(lc.failExpired(txn, msg, withheld, true), lc.failExpired(txn, msg, expired, false))
	if err != nil {
		return false, err
	}
	if msg.To = remaining; len(remaining) > 0 {
		return true, txn.putMessage(msg)
	}
	err = errors.Join(txn.dequeue(lc.q, msg), txn.releaseBody(msg.Body))
	txn.reschedule(lc.q)
	return true, errors.Join(err, txn.putQueue(lc.q))
}

// failExpired fails expired recipients, and reports them. withheld is as in failure.
func (lc *lifetimeChecker) failExpired(txn *Txn, msg *Message, to []Recipient, withheld bool) error {
	if len(to) == 0 {
		return nil
	}
	f := failure{cause: FailExpired, at: lc.q.LastAttempt, toTrash: true, by: txn.Wording("queue expiry", "its age"), withheld: withheld}
	reply := to[0].LastReply.String()
	d := Disposition{Kind: DispositionBounced, Reason: rejectionNote(withheld) + reply, Quote: reply, IsWithheld: withheld}
	d.Fault = to[0].StoredFault()
	err := txn.report(msg, to, d)
	return errors.Join(err, txn.fail(msg, to, f))
}

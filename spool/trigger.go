package spool

// Apply makes the queue due immediately (guarantee B7).
func (c Trigger) Apply(txn *Txn) (TriggerResult, error) {
	q, err := txn.loadQueue(c.Queue)
	if err != nil {
		return TriggerResult{}, err
	}
	denial, err := txn.makeDue(q, c.Cause)
	if err != nil || denial == NotPushed || denial == Empty {
		return TriggerResult{Messages: q.Messages, Denial: denial}, err
	}
	if c.Cause == CauseETRN {
		if err := txn.scheduler().handle(q, routeEvent{kind: eventETRN}); err != nil {
			return TriggerResult{}, err
		}
	}
	return TriggerResult{Messages: q.Messages, Denial: denial}, txn.putQueue(q)
}

// LoginTrigger records that a customer came online and makes their queue due. At most one login per
// Settings.LoginWindow starts an attempt (guarantee B6). The window opens only with a login that finds mail to
// push; held mail does not count. Any login that is not debounced marks the server as reachable again, so that new
// mail is tried immediately. A debounced login only ends a stalled connection and resumes the fast retries.
func (txn *Txn) LoginTrigger(name QueueName) (debounced bool, messages int64, err error) {
	q, err := txn.loadQueue(name)
	if err != nil {
		return false, 0, err
	}
	q.LastLogin = txn.Now
	if q.LastLoginTrigger != 0 && txn.Now < q.LastLoginTrigger.Add(txn.Settings.LoginWindow) {
		q.Debounced++
		if q.isClaimed(txn.Now) {
			txn.addEffect(EffectAbortStalled, name, CauseLogin)
		}
		if err := txn.scheduler().handle(q, routeEvent{kind: eventDebouncedLogin}); err != nil {
			return false, 0, err
		}
		return true, q.Messages, txn.putQueue(q)
	}
	if err := txn.scheduler().handle(q, routeEvent{kind: eventLogin}); err != nil {
		return false, 0, err
	}
	if q.Messages <= q.Held { // there is nothing to push
		return false, q.Messages, txn.putQueue(q)
	}
	denial, err := txn.makeDue(q, CauseLogin)
	if err != nil {
		return false, 0, err
	}
	if denial == Granted || denial == AlreadyClaimed {
		q.LastLoginTrigger, q.Debounced = txn.Now, 0
	}
	return false, q.Messages, txn.putQueue(q)
}

// PauseFastRetries returns the routes that need the line of a customer who has gone offline to the regular retry
// interval.
func (txn *Txn) PauseFastRetries(name QueueName) error {
	if !txn.Since(fastRetryProtocol) {
		return nil
	}
	q, err := txn.loadQueue(name)
	if err != nil {
		return err
	}
	if err := txn.scheduler().handle(q, routeEvent{kind: eventLogout}); err != nil {
		return err
	}
	if !q.unsaved.rescheduled && !q.unsaved.splitChanged {
		return nil
	}
	return txn.putQueue(q)
}

// Apply sweeps one batch of queues (guarantee B4).
func (c Sweep) Apply(txn *Txn) (SweepResult, error) {
	if c.Limit < 1 || c.Limit > MaxItems {
		return SweepResult{}, invalidf("cannot sweep %d queues at once; use 1 to %d", c.Limit, MaxItems)
	}
	if c.After == "" && !c.RepairOnly {
		if err := txn.Tx.Set([]byte(sweepKey), appendU64(nil, uint64(txn.Now))); err != nil {
			return SweepResult{}, err
		}
	}
	if c.After == "" {
		if err := txn.repairDSNs(); err != nil {
			return SweepResult{}, err
		}
	}
	var out SweepResult
	queues, err := c.loadBatch(txn, &out)
	if err != nil {
		return SweepResult{}, err
	}
	for i := range queues {
		if err := sweepOne(txn, &queues[i], c.RepairOnly, &out); err != nil {
			return SweepResult{}, err
		}
	}
	return out, nil
}

// loadBatch reads the queues of this batch. It rebuilds undecodable queue records and omits them from the result.
func (c *Sweep) loadBatch(txn *Txn, out *SweepResult) ([]Queue, error) {
	lower, upper := prefixRange([]byte(queuePrefix))
	if c.After != "" {
		lower = keyAfter(queueKey(c.After))
	}
	var queues []Queue
	var damaged []QueueName
	var decodeErrs []error
	var err error
	for k, v := range txn.Tx.Scan(lower, upper, &err) {
		name := QueueName(k[len(queuePrefix):])
		if q, derr := decodeQueue(name, v); derr != nil {
			damaged, decodeErrs = append(damaged, name), append(decodeErrs, derr)
		} else {
			queues = append(queues, q)
		}
		if len(queues)+len(damaged) == c.Limit {
			out.Last = name
			break
		}
	}
	for i := 0; err == nil && i < len(damaged); i++ {
		out.Damaged++
		_, err = txn.rebuildQueue(damaged[i], decodeErrs[i])
	}
	return queues, err
}

func sweepOne(txn *Txn, q *Queue, repairOnly bool, out *SweepResult) error {
	if !q.needsSchedule() {
		return nil
	}
	unscheduled := q.Next == 0
	if !unscheduled {
		v, err := txn.Tx.Get(schedKey(q.Next, q.Name))
		if err != nil {
			return err
		}
		unscheduled = len(v) != 1 // missing or damaged; see decodeDue
	}
	switch {
	case unscheduled:
		out.Repaired++
		at := txn.Now
		if q.isClaimed(txn.Now) {
			at = q.Claim.Until
		} else if q.isHeld(txn.Now) {
			at = q.Hold.Until
		}
		q.schedule(at, CauseSweep)
	case repairOnly || q.Next <= txn.Now || !q.Name.IsAccount() || q.isClaimed(txn.Now) || q.isHeld(txn.Now) || q.ReservedUntil > txn.Now:
		return nil
	default:
		out.Due++
		q.schedule(txn.Now, CauseSweep)
	}
	if q.Next <= txn.Now {
		txn.addEffect(EffectDue, q.Name, CauseSweep)
	}
	return txn.putQueue(q)
}

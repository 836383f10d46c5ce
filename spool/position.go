package spool

// A queue that is not split stores how far its last session has read, so that an attempt for new mail need not read the
// backlog. Forgetting that position is always safe, because the next attempt then reads the whole queue.

// PositionVersion is the protocol version that introduced Queue.LastSeenID and Queue.EarliestRetry.
const PositionVersion = 26

// recordPosition stores the position of the session that c has ended, or forgets the previous one.
func (txn *Txn) recordPosition(q *Queue, c *Finish) error {
	q.forgetPosition()
	switch {
	case !txn.Since(PositionVersion):
		return nil
	case c.Outcome.IsFailure(), c.Outcome == OutcomeExpired: // the mail that it has read may be untried
		return nil
	case c.Cause == CauseATRN: // it does not schedule the mail that it leaves
		return nil
	case q.PendingCause != CauseNone && q.PendingCause != CauseBackoff: // the trigger may concern mail that it had passed
		return nil
	}
	s, err := txn.split(q)
	if err != nil {
		return err
	}
	if !s.IsSplit() && !c.IsSplit {
		q.LastSeenID = c.LastSeenID
		q.EarliestRetry = c.EarliestRetry
	}
	return nil
}

// forgetPosition makes the next attempt read the whole queue, whatever its cause.
func (q *Queue) forgetPosition() {
	q.LastSeenID = 0
	q.EarliestRetry = 0
}

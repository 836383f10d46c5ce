package spool

import (
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// An account queue is split if its mail has several routes. It has one retry schedule, which serves the routes that
// are failing. New mail for a failing split queue also starts a partial session (CauseOtherRoutes), which skips those
// routes and leaves their schedule unchanged (guarantee B34).

// routesProtocol is the protocol version that introduced split queues.
const routesProtocol = 23

// MaxRouteStates is the maximum number of routes whose state a queue records.
const MaxRouteStates = 1000

// RouteState is what delivery sessions have found out about one route of a split queue.
type RouteState struct {
	ID          uint64    `cbor:"1,keyasint"`           // a hash of the route
	Failing     bool      `cbor:"2,keyasint,omitempty"` // its last attempt failed
	HasProblem  bool      `cbor:"3,keyasint,omitempty"` // the queue's DeliveryProblem applies to it
	LastSuccess mail.Time `cbor:"4,keyasint,omitempty"` // when it last accepted mail
}

// Split is the record of a split queue. It is zero for any other queue.
type Split struct {
	Routes     []RouteState `cbor:"1,keyasint"`
	LastSeenID mail.ID      `cbor:"2,keyasint,omitempty"` // as in the last Finish; a partial session starts after it
}

// IsSplit reports whether the record describes a split queue.
func (s Split) IsSplit() bool { return len(s.Routes) > 0 }

// Route returns the state of a route, which is blank if none is recorded.
func (s Split) Route(id uint64) RouteState {
	if i := slices.IndexFunc(s.Routes, func(r RouteState) bool { return r.ID == id }); i >= 0 {
		return s.Routes[i]
	}
	return RouteState{ID: id}
}

func splitKey(q QueueName) []byte { return []byte(splitPrefix + string(q)) }

// Split returns the state of a queue's routes. An undecodable record counts as missing, and the next session
// replaces it.
func (r Reader) Split(q QueueName) (s Split, err error) {
	v, err := r.R.Get(splitKey(q))
	if err != nil || v == nil || kv.Decode(v, &s) != nil {
		return Split{}, err
	}
	return s, nil
}

func (txn *Txn) split(q *Queue) (Split, error) {
	if !q.Name.IsAccount() || !txn.Since(routesProtocol) {
		return Split{}, nil
	}
	return Reader{R: txn.Tx}.Split(q.Name)
}

// lastSuccess returns when the servers that q's retries are meant for last accepted mail.
func (txn *Txn) lastSuccess(q *Queue) (last mail.Time, err error) {
	s, err := txn.split(q)
	if !s.IsSplit() {
		return q.LastSuccess, err
	}
	for _, r := range s.Routes {
		if r.Failing {
			last = max(last, r.LastSuccess)
		}
	}
	return last, nil
}

// storeRoutes records c.Routes, and restarts the count of failures if a route has begun to fail. It reports whether a
// server that failed has also accepted mail in this session.
func (c *Finish) storeRoutes(txn *Txn, q *Queue) (delivered bool, err error) {
	old, err := txn.split(q)
	switch {
	case err != nil:
		return false, err
	case len(c.Routes) == 0 && old.IsSplit() && !c.Outcome.IsInconclusive() && c.Cause != CauseATRN:
		return c.Sent > 0, txn.Tx.Delete(splitKey(q.Name))
	case len(c.Routes) == 0 || !q.Name.IsAccount():
		return c.Sent > 0, nil
	}
	routes := c.Routes[:min(len(c.Routes), MaxRouteStates)]
	for _, r := range routes {
		was := old.Route(r.ID)
		accepted := old.IsSplit() && r.LastSuccess != was.LastSuccess
		if r.Failing && (!was.Failing || accepted) {
			q.Failures, delivered = 0, delivered || accepted
		}
	}
	return delivered, txn.Tx.Set(splitKey(q.Name), kv.Encode(Split{Routes: routes, LastSeenID: c.LastSeenID}))
}

// isPartial reports whether c ends a partial session that has changed nothing about why q is failing.
func (c *Finish) isPartial(q *Queue) bool {
	return q.Claim.Cause == CauseOtherRoutes && q.Failing && !c.Outcome.isFailure() && (len(c.Routes) > 0 || c.Outcome.IsInconclusive())
}

// scheduleOtherRoutes makes a failing split queue due for a partial session, if it has mail that no session has seen.
func (txn *Txn) scheduleOtherRoutes(q *Queue) (scheduled bool, err error) {
	at := max(txn.Now, q.ReservedUntil)
	if !q.Failing || q.Next <= at || q.isClaimed(txn.Now) || q.isHeld(txn.Now) {
		return false, nil
	}
	s, err := txn.split(q)
	if err != nil || !s.IsSplit() {
		return false, err
	}
	if hasNew, err := hasMessageAfter(txn.Tx, q.Name, s.LastSeenID); err != nil || !hasNew {
		return false, err
	}
	return true, txn.schedule(q, at, CauseOtherRoutes)
}

// claimCause returns the cause of a new session for q, for which the scheduler has proposed cause.
func claimCause(q *Queue, cause Cause, now mail.Time) Cause {
	isDue := q.Next != 0 && q.Next <= now
	switch {
	case cause == CauseNew && q.Cause == CauseOtherRoutes: // mail that arrived during the previous session
		cause = CauseOtherRoutes
	case isDue:
		cause = moreUrgent(q.Cause, cause)
	}
	if cause == CauseOtherRoutes && !q.Failing {
		return CauseNew
	}
	return cause
}

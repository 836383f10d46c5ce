package spool

import (
	"cmp"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

// Retry state belongs to a route (guarantee B37). An account queue is split if its mail has several routes, whose
// states are then stored in a Split record. Any other queue stores the state of its only route in its own record.

// routesProtocol is the protocol version that introduced split queues.
const routesProtocol = 23

const (
	MaxRouteStates = 1000 // routes whose state a queue records
	maxIdleRoutes  = 64   // how many of them may have no mail
)

// RouteState is the retry state and the last attempt of one route. Protocol version 23 has only the first four fields.
type RouteState struct {
	ID          uint64    `cbor:"1,keyasint"`           // a hash of the route
	Failing     bool      `cbor:"2,keyasint,omitempty"` // its server is unavailable, so new mail waits for a retry
	HasProblem  bool      `cbor:"3,keyasint,omitempty"` // the queue's DeliveryProblem applies to it
	LastSuccess mail.Time `cbor:"4,keyasint,omitempty"` // when it last accepted mail

	// Failures counts the attempts since the last login or delivery that failed or ended with Progress.Deferred. It
	// is the position in the series of fast retries.
	Failures     int       `cbor:"5,keyasint,omitempty"`
	Next         mail.Time `cbor:"6,keyasint,omitempty"` // time of the next attempt; 0 if it has no mail
	Cause        Cause     `cbor:"7,keyasint,omitempty"`
	RetryAt      mail.Time `cbor:"8,keyasint,omitempty"`  // the next regular retry of deferred mail, which new mail does not postpone
	WorksOffline bool      `cbor:"9,keyasint,omitempty"`  // it has accepted mail while the customer's line was down
	HasSkipped   bool      `cbor:"16,keyasint,omitempty"` // its last attempt left mail untried, which new mail must not overtake

	FastRetryAt mail.Time   `cbor:"17,keyasint,omitempty"` // the next fast retry of deferred mail, which new mail does not postpone
	Refusals    Refusals    `cbor:"18,keyasint,omitzero"`
	Concurrency Concurrency `cbor:"19,keyasint,omitzero"`
	Downtime    Downtime    `cbor:"21,keyasint,omitzero"`

	// As in Queue.
	LastAttempt mail.Time  `cbor:"10,keyasint,omitempty"`
	LastCause   Cause      `cbor:"11,keyasint,omitempty"`
	LastOutcome Outcome    `cbor:"12,keyasint,omitempty"`
	LastReason  string     `cbor:"13,keyasint,omitempty"`
	LastRemote  string     `cbor:"14,keyasint,omitempty"`
	LastBanner  string     `cbor:"15,keyasint,omitempty"`
	LastFault   fault.Info `cbor:"20,keyasint,omitzero"`
}

// Concurrency is what a route has learned about parallel connections to its server. It needs BoundsVersion.
type Concurrency struct {
	Connections  int       `cbor:"1,keyasint,omitempty"` // the number that worked best; 0 means one
	RefusedAbove int       `cbor:"2,keyasint,omitempty"` // how many the server allowed when it refused another
	RefusedUntil mail.Time `cbor:"3,keyasint,omitempty"` // when more are tried again

	// WentSilent means that RefusedAbove is not the server's limit, but half of the connections at which the route
	// stopped answering. It needs SilenceVersion.
	WentSilent bool `cbor:"4,keyasint,omitempty"`
}

// SilenceVersion is the protocol version that introduced Concurrency.WentSilent.
const SilenceVersion = 26

// IsDue reports whether the time of the route's next attempt has come.
func (r *RouteState) IsDue(now mail.Time) bool { return r.Next != 0 && r.Next <= now }

// Route returns the state of the queue's only route, without ID and HasProblem.
func (q *Queue) Route() RouteState {
	return RouteState{Failing: q.Failing, LastSuccess: q.LastSuccess, Failures: q.Failures, Next: q.Next, Cause: q.Cause,
		RetryAt: q.RetryAt, WorksOffline: q.WorksOffline, LastAttempt: q.LastAttempt, LastCause: q.LastCause,
		LastOutcome: q.LastOutcome, LastReason: q.LastReason, LastRemote: q.LastRemote, LastBanner: q.LastBanner,
		LastFault: q.LastFault, FastRetryAt: q.FastRetryAt, Refusals: q.Refusals, Concurrency: q.Concurrency}
}

// setRoute is the inverse of Route, except for the schedule and LastSuccess, which cover all routes, and
// for Refusals and Concurrency.
func (q *Queue) setRoute(r RouteState) {
	q.Failing, q.Failures = r.Failing, r.Failures
	q.RetryAt = r.RetryAt
	q.FastRetryAt = r.FastRetryAt
	q.WorksOffline = r.WorksOffline
	q.LastAttempt, q.LastCause = r.LastAttempt, r.LastCause
	q.LastOutcome, q.LastReason = r.LastOutcome, r.LastReason
	q.LastFault = r.LastFault
	q.LastRemote, q.LastBanner = r.LastRemote, r.LastBanner
}

// severity ranks a route by how much attention it needs. It is 0 for a route without mail.
func (r *RouteState) severity() int {
	switch {
	case r.Failing:
		return 3
	case r.Failures > 0, r.HasProblem:
		return 2
	case r.Next != 0:
		return 1
	}
	return 0
}

// worstFirst orders routes by severity, and then by their last attempt.
func worstFirst(a, b RouteState) int {
	return cmp.Or(cmp.Compare(b.severity(), a.severity()), cmp.Compare(b.LastAttempt, a.LastAttempt))
}

func worstRoute(routes []RouteState) RouteState { return slices.MinFunc(routes, worstFirst) }

// earliestAttempt returns the first scheduled attempt of the routes, or 0 if there is none.
func earliestAttempt(routes []RouteState) (mail.Time, Cause) {
	var first RouteState
	for i := range routes {
		first.advance(routes[i].Next, routes[i].Cause)
	}
	return first.Next, first.Cause
}

// Split is the record of a split queue. It is zero for any other queue.
type Split struct {
	Routes     []RouteState `cbor:"1,keyasint"`
	LastSeenID mail.ID      `cbor:"2,keyasint,omitempty"` // as in the last Finish; the routes of later messages are unknown
}

// IsSplit reports whether the record describes a split queue.
func (s Split) IsSplit() bool { return len(s.Routes) > 0 }

// Route returns the state of a route, which is blank if none is recorded.
func (s Split) Route(id uint64) RouteState {
	if i := s.index(id); i >= 0 {
		return s.Routes[i]
	}
	return RouteState{ID: id}
}

func (s Split) index(id uint64) int {
	return slices.IndexFunc(s.Routes, func(r RouteState) bool { return r.ID == id })
}

func (s *Split) put(r RouteState) {
	if i := s.index(r.ID); i >= 0 {
		s.Routes[i] = r
	} else {
		s.Routes = append(s.Routes, r)
	}
}

// prune forgets the least important routes beyond the limits.
func (s *Split) prune() {
	slices.SortStableFunc(s.Routes, worstFirst)
	limit := MaxRouteStates
	if firstIdle := slices.IndexFunc(s.Routes, func(r RouteState) bool { return r.severity() == 0 }); firstIdle >= 0 {
		limit = min(limit, firstIdle+maxIdleRoutes)
	}
	s.Routes = s.Routes[:min(len(s.Routes), limit)]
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

// split returns q's Split with the changes of the current command.
func (txn *Txn) split(q *Queue) (Split, error) {
	if !q.Name.IsAccount() || !txn.Since(routesProtocol) {
		return Split{}, nil
	}
	if q.unsaved.split == nil {
		s, err := Reader{R: txn.Tx}.Split(q.Name)
		if err != nil {
			return s, err
		}
		q.unsaved.split = &s
	}
	return *q.unsaved.split, nil
}

func (q *Queue) setSplit(s Split) {
	q.unsaved.split = &s
	q.unsaved.splitChanged = true
}

package queues

import (
	"cmp"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

// maxCachedRoutes limits the addresses whose route a Routes value remembers.
const maxCachedRoutes = 1000

// Route is the destination of queued mail. It is zero for mail that moves to a mailbox.
type Route struct {
	ID     uint64 // see directory.RouteID
	Server nexthop.Route
}

// RouteOf returns the route of a domain, or its address route r. d and r may be nil.
func RouteOf(a *directory.Account, d *directory.Domain, r *directory.AddressRoute) Route {
	return Route{ID: directory.RouteID(a, d, r), Server: directory.RouteOf(a, d.Via(r))}
}

// Routes finds the route and the retry state of the mail in one queue. It reads records on demand, and treats an
// unreadable record as missing.
type Routes struct {
	Node interface {
		Spool() spool.Reader
		Directory() directory.Reader
		Settings() (spool.Settings, directory.Limits)
	}
	Queue   *spool.Queue
	Account *directory.Account // read on demand if nil

	split     *spool.Split
	byAddress map[mail.Address]Route
}

// IsSplit reports whether the queue records a separate state for each route.
func (rs *Routes) IsSplit() bool {
	if !rs.Queue.Name.IsAccount() {
		return false
	}
	if rs.split == nil {
		split, _ := rs.Node.Spool().Split(rs.Queue.Name)
		rs.split = &split
	}
	return rs.split.IsSplit()
}

// Lookup returns the route that a delivery session chooses for a recipient of a message that arrived at the given
// time. Account must be set.
func (rs *Routes) Lookup(to mail.Address, arrived mail.Time) Route {
	if route, ok := rs.byAddress[to]; ok {
		return route
	}
	dir := rs.Node.Directory()
	dest, err := dir.Lookup(to)
	switch {
	case err != nil, dest.Domain == nil, dest.Domain.Login != rs.Account.Login:
		dest.Domain, dest.Route, _ = dir.RetainedRoute(rs.Account.Login, to)
	case dest.User != nil:
		return Route{}
	case dest.InMailbox():
		if until, _ := dir.PushedUntil(rs.Account, dest.Domain.Name); arrived > until {
			return Route{}
		}
		return RouteOf(rs.Account, dest.Domain, dest.Route)
	}
	if rs.byAddress == nil || len(rs.byAddress) >= maxCachedRoutes {
		rs.byAddress = map[mail.Address]Route{}
	}
	rs.byAddress[to] = RouteOf(rs.Account, dest.Domain, dest.Route)
	return rs.byAddress[to]
}

// State returns the retry state of a route. A route without a schedule of its own has the queue's.
func (rs *Routes) State(id uint64) spool.RouteState {
	if !rs.IsSplit() {
		return rs.Queue.Route()
	}
	state := rs.split.Route(id)
	hasFailed := state.Failing || state.HasProblem
	if hasFailed && state.LastAttempt == 0 { // protocol version 23 records attempts only for the queue
		old := state
		state = rs.Queue.Route()
		state.HasProblem = old.HasProblem
		state.LastSuccess = old.LastSuccess
	}
	state.Next = cmp.Or(state.Next, rs.Queue.Next)
	return state
}

// stateFor returns the retry state that applies to a recipient of m.
func (rs *Routes) stateFor(m *spool.Message, to mail.Address) spool.RouteState {
	if rs.IsSplit() && rs.Account == nil {
		rs.Account, _ = rs.Node.Directory().Account(rs.Queue.Name.Login())
	}
	if rs.Account == nil {
		return rs.Queue.Route()
	}
	return rs.State(rs.Lookup(to, m.Arrived).ID)
}

// FailedAttempts returns the consecutive failures of a route. It is 0 for a reachable server that defers mail, for
// which RouteState.Failures only counts the fast retries.
func FailedAttempts(state spool.RouteState) int {
	if !state.Failing {
		return 0
	}
	return state.Failures
}

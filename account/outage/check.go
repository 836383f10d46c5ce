package outage

import (
	"cmp"
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// abandonAfter is how long an outage stays open while no mail waits, for example because the customer fetches it.
const abandonAfter = 7 * 24 * time.Hour

// Env holds the time and the replicated settings.
type Env struct {
	Now    mail.Time
	Spool  spool.Settings
	Limits directory.Limits
}

// Finding is a report with the facts for its notice and event.
type Finding struct {
	Report
	Account *directory.Account
	Queue   spool.Queue

	// These are set for Began.
	Routes    []spool.RouteState // the routes that exceed the chosen time, by the start of their downtime
	IsCovered bool               // the notice of a delivery problem has reported them

	open []Outage // the account's outages, including the change
}

// Reader reads the state that outage reports depend on.
type Reader struct {
	r     kv.Reader
	spool spool.Reader
	dir   directory.Reader
}

// NewReader returns a Reader for a state.
func NewReader(r kv.Reader) Reader { return Reader{r, spool.Reader{R: r}, directory.Reader{R: r}} }

// Open returns the reported outages of an account, oldest first.
func (r Reader) Open(login mail.Login) ([]Outage, error) {
	open, err := outages.GetOrZero(r.r, key(openPrefix, login))
	return open.List, err
}

// Check returns the report that is due for an account. Its Change is None if there is none.
func (r Reader) Check(login mail.Login, env Env) (f Finding, err error) {
	f.Login = login
	if f.Account, err = r.dir.Account(login); err != nil || f.Account == nil {
		return f, err
	}
	if f.open, err = r.Open(login); err != nil {
		return f, err
	}
	delay := env.Limits.OutageDelayOf(f.Account)
	isOff := delay == 0 || f.Account.Inactive != ""
	if isOff && len(f.open) == 0 {
		return f, nil
	}
	if state, err := r.dir.MoveState(login); err != nil || state != directory.NotMoving {
		return f, err
	}
	if f.Queue, _, err = r.spool.Queue(spool.AccountQueue(login)); err != nil {
		return f, err
	}
	routes, err := r.spool.RouteStates(&f.Queue)
	if err != nil {
		return f, err
	}
	for i, open := range f.open {
		hasResumed, err := r.hasResumed(&f, &open, routes, delay)
		isIdle := f.Queue.Messages == 0 && max(f.Queue.LastAttempt, open.ReportedAt).Add(abandonAfter) < env.Now
		switch {
		case err != nil:
			return f, err
		case hasResumed && !isOff:
			f.Change = Resumed
		case isOff, isIdle:
			f.Change = Abandoned
		default:
			continue
		}
		f.Since = open.Since
		f.open = slices.Delete(f.open, i, i+1)
		return f, nil
	}
	if len(f.open) < maxOpen {
		err = r.checkBegin(&f, routes, delay, &env)
	}
	return f, err
}

// includes reports whether the failure of a route is part of the outage, because the route has not worked since.
func (o *Outage) includes(route *spool.RouteState, q *spool.Queue) bool {
	if route.ID == 0 {
		return true
	}
	if slices.Contains(o.Routes, route.ID) {
		return route.LastSuccess <= o.ReportedAt
	}
	lastWorked := route.LastSuccess
	if q.LastSuccess < route.Downtime.Since { // a new route has no deliveries, but may replace a working route
		lastWorked = q.LastSuccess
	}
	return lastWorked <= o.Since
}

// checkBegin completes f if an outage is to be reported.
func (r Reader) checkBegin(f *Finding, routes []spool.RouteState, delay time.Duration, env *Env) error {
	f.Routes = slices.DeleteFunc(routes, func(route spool.RouteState) bool {
		showsFailure := route.LastOutcome != spool.OutcomeExpired && spool.IsCustomerFault(route.Fault().Cause)
		isReported := slices.ContainsFunc(f.open, func(o Outage) bool { return o.includes(&route, &f.Queue) })
		return isReported || !showsFailure || route.Downtime.Observed < delay || !route.Downtime.IsCurrent(&env.Spool, env.Now)
	})
	if len(f.Routes) == 0 {
		return nil
	}
	slices.SortStableFunc(f.Routes, func(a, b spool.RouteState) int { return cmp.Compare(a.Downtime.Since, b.Downtime.Since) })
	oldest, err := r.waitingSince(&f.Queue, env.Now)
	if err != nil || env.Now.Sub(oldest) < delay {
		return err
	}
	restoredAt, err := budgets.GetOrZero(r.r, key(budgetPrefix, f.Login))
	if err != nil || restoredAt > env.Now.Add((reportBurst-1)*reportInterval) {
		return err
	}
	problem, hasProblem, err := r.spool.Problem(f.Queue.Name)
	if mail.IgnoreUndecodable(err) != nil {
		return err
	}
	isOtherRoute := func(route spool.RouteState) bool { return route.ID != 0 && !route.HasProblem }
	isProblem := hasProblem && !problem.Rejection.IsPartial && !slices.ContainsFunc(f.Routes, isOtherRoute)
	if isProblem && problem.NotifiedAt == 0 { // its notice follows shortly
		return nil
	}
	hasWorkedSince := func(route spool.RouteState) bool { return route.LastSuccess > problem.NotifiedAt }
	f.IsCovered = isProblem && oldest <= problem.NotifiedAt && !slices.ContainsFunc(f.Routes, hasWorkedSince)
	f.Change = Began
	f.Since = max(f.Routes[0].Downtime.Since, oldest)
	began := Outage{Since: f.Since, ReportedAt: env.Now}
	for i := range f.Routes {
		began.Routes = append(began.Routes, f.Routes[i].ID)
	}
	f.open = append(f.open, began)
	return nil
}

// waitingSince returns the arrival time of the oldest message in q, or now if q is empty, held or suspended.
func (r Reader) waitingSince(q *spool.Queue, now mail.Time) (mail.Time, error) {
	isStopped, err := r.spool.IsStopped(q, now)
	if err != nil || isStopped {
		return now, err
	}
	for oldest := range r.spool.Messages(q.Name, 0, &err) {
		return oldest.Arrived, nil
	}
	return now, err
}

// hasResumed reports whether a reported route, or its replacement, has accepted mail, and the outage does not continue
// on any route. It ignores the other routes that were down before the outage.
func (r Reader) hasResumed(f *Finding, open *Outage, routes []spool.RouteState, delay time.Duration) (bool, error) {
	if f.Queue.LastSuccess <= open.ReportedAt {
		return false, nil
	}
	servers, err := Servers(r.dir, f.Account)
	if mail.IgnoreUndecodable(err) != nil {
		return false, err
	}
	isSplit := slices.ContainsFunc(servers, func(s Server) bool { return s.RouteID != servers[0].RouteID })
	hasLostStates := isSplit && routes[0].ID == 0 && !slices.Contains(open.Routes, 0)
	if hasLostStates { // as after a move; the next session shows which route has accepted mail
		return false, nil
	}
	hasAccepted, isAnyDown := false, false
	for _, route := range routes {
		isReported := route.ID == 0 || slices.Contains(open.Routes, route.ID)
		isDown := route.Downtime.Since != 0 && f.Queue.Messages > 0
		if !isReported && isDown && route.Downtime.Since < open.Since {
			continue
		}
		isOutage := isReported || route.Downtime.Observed >= delay
		if isDown && isOutage {
			return false, nil
		}
		isAnyDown = isAnyDown || isDown
		if isReported && route.LastSuccess > open.ReportedAt {
			hasAccepted = true
		}
	}
	if hasAccepted || isAnyDown {
		return hasAccepted, nil
	}
	isConfigured := func(s Server) bool { return slices.Contains(open.Routes, s.RouteID) }
	return err == nil && !slices.ContainsFunc(servers, isConfigured), err
}

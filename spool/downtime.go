package spool

import (
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/fault"
)

// DowntimeVersion is the protocol version that introduced Downtime.
const DowntimeVersion = BoundsVersion

const (
	// attemptSlack allows for a slow attempt when two attempts are tested for being consecutive.
	attemptSlack = 5 * time.Minute

	// recentDelivery is how long a delivery shows that the refusal of one message concerns only that message.
	recentDelivery = 24 * time.Hour
)

// Downtime measures how long a customer's route has been unreachable or has accepted nothing while it had mail. It is
// zero for any other route.
type Downtime struct {
	Since       mail.Time `cbor:"1,keyasint,omitempty"` // the first failed attempt
	LastFailure mail.Time `cbor:"2,keyasint,omitempty"`

	// Observed is the time between consecutive failed attempts. It omits periods without attempts, such as a hold, a
	// suspension, a move or an outage of this cluster.
	Observed time.Duration `cbor:"3,keyasint,omitempty"`
}

// IsCurrent reports whether the route is down and has been retried on schedule until now.
func (d Downtime) IsCurrent(s *Settings, now mail.Time) bool {
	return d.Since != 0 && now.Sub(d.LastFailure) <= 2*s.Retry+attemptSlack
}

// addFailure records a failed attempt that began at the given time.
func (d *Downtime) addFailure(s *Settings, began mail.Time) {
	if d.Since == 0 {
		d.Since = began
	} else if d.IsCurrent(s, began) {
		d.Observed += max(0, began.Sub(d.LastFailure))
	}
	d.LastFailure = max(d.LastFailure, began)
}

// IsCustomerFault reports whether a failure with this cause may be due to the customer's line, server or route.
func IsCustomerFault(c fault.Cause) bool { return c.PermitsExpiry() && c != fault.CertUnknown }

// RefusesMail reports whether the refusals since the last delivery suggest that the route's server accepts nothing.
func (r *RouteState) RefusesMail() bool {
	streak := &r.Refusals.Streak
	isUnproven := r.LastSuccess.Add(recentDelivery) < streak.Since
	refusesOnlyMessage := streak.Messages == 1 && isUnproven
	return streak.BeforeRcptSince != 0 || streak.Messages > 1 || refusesOnlyMessage
}

// recordDowntime updates Downtime after an attempt. A full mailbox and greylisting do not set Progress.Deferred, so
// they start none.
func (r *RouteState) recordDowntime(a *Attempt, c *routeContext) {
	if c.isOutbound || !c.hasBounds {
		return
	}
	isSuspect := a.Progress.Deferred || r.Downtime.Since != 0
	switch {
	case a.Empty, a.Progress.Delivered:
		r.Downtime = Downtime{}
	case a.Outcome.IsInconclusive(), !IsCustomerFault(a.Fault.Cause):
	case a.Outcome.IsFailure(), isSuspect && r.RefusesMail():
		r.Downtime.addFailure(c.Settings, a.Began)
	default:
		r.Downtime = Downtime{}
	}
}

// IsStopped reports whether a hold or suspension keeps all mail of a queue from being delivered.
func (r Reader) IsStopped(q *Queue, now mail.Time) (bool, error) {
	suspension, err := r.ActiveSuspension(q.Name, now)
	return suspension != nil || q.isHeld(now) || q.Messages <= q.Held, err
}

// RouteStates returns the states of a queue's routes. The only route of a queue that is not split has the ID 0.
func (r Reader) RouteStates(q *Queue) ([]RouteState, error) {
	split, err := r.Split(q.Name)
	if err != nil || split.IsSplit() {
		return split.Routes, err
	}
	route := q.Route()
	route.Downtime, err = r.downtime(q)
	return []RouteState{route}, err
}

// downtime returns the Downtime of a queue's only route. It has its own record, which only attempts without a delivery
// write, so new mail and logins do not pay for it. The record is ignored if it is damaged, or if the queue has had a
// delivery since or no longer has any of the mail that failed.
func (r Reader) downtime(q *Queue) (Downtime, error) {
	value, err := r.R.Get(downtimeKey(q.Name))
	if err != nil || value == nil {
		return Downtime{}, err
	}
	var d Downtime
	if kv.Decode(value, &d) != nil || d.LastFailure < q.LastSuccess {
		return Downtime{}, nil
	}
	for oldest := range r.Messages(q.Name, 0, &err) {
		if oldest.Arrived <= d.LastFailure {
			return d, nil
		}
		break
	}
	return Downtime{}, mail.IgnoreUndecodable(err)
}

package dispatch

import (
	"net/http"

	"bsmtpd/delivery"
)

// Desk answers what other nodes ask of this one. They may ask before its parts are built.
type Desk struct {
	Node   string                  // its name
	Pusher func() *delivery.Pusher // nil: not built yet
	Ready  func() bool             // it takes sessions
	Lines  func() *Lines           // looked at once there is a Pusher
}

// Calls are the handlers, by pattern.
func (d Desk) Calls() map[string]http.Handler {
	return map[string]http.Handler{
		pushPath:              taker{d.assignee},
		"POST " + pushingPath: http.HandlerFunc(d.servePushing),
	}
}

// assignee is whoever takes sessions of a leader; nil: nobody does yet.
func (d Desk) assignee() assignee {
	if p := d.Pusher(); p != nil && d.Ready() {
		return p
	}
	return nil
}

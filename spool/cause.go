package spool

import "time"

// Cause is the reason for a delivery attempt. Lower values have priority.
type Cause uint8

// The causes, in order of urgency. The values are stored and must not change.
const (
	CauseNone     Cause = 0
	CauseLogin    Cause = 10 // the customer came online
	CauseOperator Cause = 11
	CauseWakeup   Cause = 12 // a customer mailed one of the account's domains
	CauseETRN     Cause = 13
	CauseATRN     Cause = 14
	CauseNew      Cause = 20 // new mail
	CauseTimer    Cause = 30
	CauseSweep    Cause = 40

	// CauseFastRetry is an extra attempt between the regular retries. It is not counted in Message.Attempts.
	CauseFastRetry   Cause = 45
	CauseBackoff     Cause = 50 // new mail for a failing route; see NewMailBackoff
	CauseOtherRoutes Cause = 60 // only in protocol version 23; see legacy_schedule.go
)

// CauseProperties describes how the attempts with one Cause are scheduled.
type CauseProperties struct {
	name string

	Request     bool // a person or a login asked for it, so it ends a stalled connection and is never delayed
	AllRoutes   bool // it also tries the routes that are not due
	onlyDueMail bool // it skips deferred mail until that is due
	atWill      bool // customers can repeat it as often as they like
	Online      bool // it shows that the customer is online
	Repeated    bool // another attempt follows soon if it fails, so it may give up connecting early
	Background  bool // it mostly finds servers offline, so it cannot use all delivery slots
	// Yield is how long the queue can be overtaken by requests while it waits for a delivery slot.
	Yield time.Duration
}

var causes = [256]CauseProperties{
	CauseNone:        {onlyDueMail: true},
	CauseLogin:       {name: "login", Request: true, AllRoutes: true, Online: true, Repeated: true},
	CauseOperator:    {name: "operator", Request: true, AllRoutes: true},
	CauseWakeup:      {name: "wakeup", Request: true, AllRoutes: true, atWill: true},
	CauseETRN:        {name: "etrn", Request: true, AllRoutes: true, atWill: true, Online: true},
	CauseATRN:        {name: "atrn", Request: true, AllRoutes: true, Online: true},
	CauseNew:         {name: "new", onlyDueMail: true, Yield: 30 * time.Second},
	CauseTimer:       {name: "timer", Background: true, Yield: 5 * time.Minute},
	CauseSweep:       {name: "sweep", AllRoutes: true, Background: true, Yield: 20 * time.Minute},
	CauseFastRetry:   {name: "retry", onlyDueMail: true, Repeated: true, Background: true, Yield: 2 * time.Minute}, // outlasts a login storm
	CauseBackoff:     {name: "new", onlyDueMail: true, Background: true, Yield: 30 * time.Second},
	CauseOtherRoutes: {name: "new", onlyDueMail: true, Background: true, Yield: 30 * time.Second},
}

// Properties returns the cause's properties.
func (c Cause) Properties() CauseProperties { return causes[c] }

// String returns the cause's name, as used in logs and JSON.
func (c Cause) String() string { return causes[c].name }

// IsUrgent reports whether an attempt with this cause also tries deferred mail that is not due.
func (c Cause) IsUrgent() bool { return !causes[c].onlyDueMail }

// MoreUrgent returns the more urgent of two causes. CauseNone is the least urgent.
func MoreUrgent(a, b Cause) Cause {
	if a == CauseNone || b == CauseNone {
		return max(a, b)
	}
	return min(a, b)
}

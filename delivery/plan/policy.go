package plan

// Trust is what a 5xx reply means.
type Trust uint8

// The levels of trust.
const (
	BouncesAtOnce Trust = iota // RFC 5321 section 4.2.1
	BouncesByRule              // see package rejection
	NeverBounces
)

// Policy holds all that differs between the kinds of server.
type Policy struct {
	Trust Trust

	// HasUsers means that the recipients are the server's own users. The spool then has a history of them, and the server
	// may ban a client that keeps naming unknown ones.
	HasUsers bool
	// SparesLine means that the line may be slow. Transfers are counted and limited, and small mail passes large mail.
	SparesLine bool
	// SchedulesRoute means that deferred mail waits for the route's regular and fast retries, and that deferrals pause an
	// attempt. Otherwise each message has only its own retry time.
	SchedulesRoute bool
	// IsShared means that the mail is from many customers, whose failures must not delay each other.
	IsShared bool
	// KeepsOrder means that the mail of one sender for one recipient arrives in order.
	KeepsOrder bool

	CanReconnect bool
	CanAddConns  bool
}

// The policies.
var (
	// Customer is for a route to a customer's server.
	Customer = Policy{Trust: BouncesByRule, HasUsers: true, SparesLine: true, SchedulesRoute: true, KeepsOrder: true,
		CanReconnect: true, CanAddConns: true}
	// ATRN is for the one connection that a customer has opened. It is none of the scheduled routes.
	ATRN = Policy{Trust: BouncesByRule, HasUsers: true, SparesLine: true}
	// Mailbox is for a customer's mail that is stored here again.
	Mailbox = Policy{SchedulesRoute: true, CanReconnect: true}
	// Smarthost is for outbound mail through a relay.
	Smarthost = Policy{Trust: BouncesByRule, IsShared: true, CanReconnect: true, CanAddConns: true}
	// MX is for direct outbound mail.
	MX = Policy{IsShared: true, CanReconnect: true, CanAddConns: true}
)

// atFallback returns the policy for a connection to the fallback route. That route is rarely used, so its users and limits
// may be out of date.
func (p Policy) atFallback() Policy {
	p.Trust = NeverBounces
	p.CanAddConns = false
	return p
}

package plan

import (
	"net/netip"
	"time"

	"bsmtpd/mail"
	"bsmtpd/mail/fault"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

// Event is a fact that the driver passes to Attempt.Step.
type Event interface{ apply(*Attempt) }

// Mail answers a Read with the next messages of the route.
type Mail struct {
	Jobs           []*Job
	IsEnd          bool // of the queue
	RouteChangedAt mail.Time
	Histories      Histories // of the recipients that were rejected before
}

// Histories holds what the spool knows about some users of a customer's server.
type Histories map[mail.Address]spool.Acceptance

// NewMail means that the queue may have messages that were not read yet. It also starts an attempt.
type NewMail struct{}

// Loaded answers a Load.
type Loaded struct {
	Job    *Job
	Failed bool // the driver has recorded that
}

// Server describes the other end of a connection.
type Server struct {
	Name string // "host:port", as in a route
	Host string
	Addr netip.AddrPort

	Overlaps    bool // it takes an envelope before it has answered the message before
	Streams     bool // it takes whole messages without a reply in between
	LMTP        bool
	MaxMessages int // per connection; 0 means no limit
	RoundTrip   time.Duration

	IsLast     bool // the route has no further address
	IsFallback bool
	IsLocal    bool // the driver decides the results itself
	SkipsData  bool // it needs no bodies for that
}

// Connected answers a Dial.
type Connected struct {
	Conn   ConnID
	Server Server
}

// DialFailed answers a Dial or, for a connection that is still being opened, a Close.
type DialFailed struct {
	Conn       ConnID
	HasNoSlot  bool // the node's limits allow no further connection now
	WasReached bool // the server accepted the TCP connection
}

// Unusable answers a GiveUp with the reason why no server could be used.
type Unusable struct {
	Reply          mail.Reply // the server's own; zero if it sent none
	Stated         mail.Reply // Reply, or else the error as a reply
	Remote         string
	Fault          fault.Info
	MayBeOtherHost bool // the customer is offline, and another host may have their IP address
	IsLocal        bool // the reason is no server's fault
	RepliesToAll   bool // a local connection has a result for all mail
}

// Written means that a large message has left the driver, which can start the next.
type Written struct{ Job *Job }

// Reply is the reply that decides the result for one recipient.
type Reply struct {
	To mail.Address
	replyclass.Classified
	IsRelayed bool // see spool.RecipientResult

	// These come from the rules for large providers.
	HasRule  bool
	Defers   bool
	MinDelay time.Duration
}

// Replies are the replies to one transaction. Recipients without one are sent again.
type Replies struct {
	Job       *Job
	Replies   []Reply
	Transfers int           // how often the data was sent
	Took      time.Duration // what the message added to the connection's work, without round trips
	Histories Histories     // of the refused recipients
	Unsent    []*Job        // later jobs, which the connection has not begun because of a negative reply
	IsPartial bool          // the connection was lost, and Closed follows
}

// Probed answers a Probe.
type Probed struct {
	Conn     ConnID
	Reply    replyclass.Classified
	Siblings []mail.Domain // other domains on the route, if the probe for a postmaster was refused
}

// Decided holds the results that the driver has decided without a server, for example for an oversized message.
type Decided struct {
	Job     *Job
	Results []spool.RecipientResult
	RetryBy mail.Time // the latest time for a retry, or 0
}

// Dropped means that a connection will send no more of a job, and has reported all that there is to report.
type Dropped struct{ Job *Job }

// Closed means that a connection has ended. Its unfinished jobs are sent again.
type Closed struct {
	Conn      ConnID
	Transfers map[*Job]int // as in Replies
	Loss      *Loss        // nil unless it was lost
}

// Loss describes a lost connection.
type Loss struct {
	Reason string
	Fault  fault.Info
	Is421  bool

	Job           *Job             // the first transaction in flight, or nil
	Stage         replyclass.Stage // how far that got
	HasData       bool             // its data was begun
	HasMailReply  bool
	HasRecipients bool // the server had accepted some
	IsUnconfirmed bool // the server may have received it
}

// Timer answers a Wake.
type Timer struct {
	OthersWait bool // other routes or queues need the session's place
}

// Yield means that the node or the server needs one of the further connections.
type Yield struct{}

// Halt means that no more messages may be started.
type Halt struct{}

// Action is something that the driver must do.
type Action any

// Read asks for the next messages of the route.
type Read struct{}

// Load asks for a body to be loaded from the object store, and for later ones to be prefetched.
type Load struct {
	Job      *Job
	Prefetch []spool.BodyID
}

// ConnID identifies a connection of an attempt.
type ConnID int

// Dial opens a connection.
type Dial struct {
	Conn      ConnID
	IsLocal   bool
	IsFurther bool             // the route has another
	Only      netip.AddrPort   // if valid, the only address to try
	Next      *Job             // the first that waits
	Exclude   []netip.AddrPort // addresses that have deferred mail
}

// GiveUp means that the route cannot be used, because of the Dial that has just failed.
type GiveUp struct{}

// Send adds a job to those that a connection sends in order.
type Send struct {
	Conn ConnID
	Job  *Job

	AwaitsEnvelope bool          // the data follows only once the server has accepted a recipient
	Timeout        time.Duration // for the replies to the envelope; 0 for the usual one
}

// Probe asks the server whether it would accept mail for an address, with the null sender and no message.
type Probe struct {
	Conn    ConnID
	To      mail.Address
	Timeout time.Duration // as in Send
}

// Close ends a connection with QUIT once the transactions that it has begun are answered.
type Close struct {
	Conn     ConnID
	QuitWait time.Duration // for the reply, because the server could count the next connection together with this one
}

// Record stores results.
type Record struct {
	Msg    *spool.Message
	Result spool.Result

	IsNote       bool           // the mail was not offered, so nothing is logged
	UnknownUsers []mail.Address // recipients that bounce because they do not exist
}

// Cache updates the recipient cache. The reply is an acceptance, "no such user" for a probe, or zero to verify the address
// again.
type Cache struct {
	To    mail.Address
	Reply mail.Reply
}

// Wake asks for a Timer. It replaces an earlier Wake.
type Wake struct{ After time.Duration }

// End means that the attempt has no connections and nothing to do. NewMail can start it again.
type End struct{}

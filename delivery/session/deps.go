package session

import (
	"context"
	"io"
	"iter"
	"log/slog"
	"net/netip"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"bsmtpd/account/recipient"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/mail/domaincheck"
	"bsmtpd/mail/replyclass/providers"
	"bsmtpd/mail/smtpclient"
	"bsmtpd/mail/smtptrace"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Services are the dependencies that a session shares with its scheduler.
type Services struct {
	Mailboxes    Mailboxes
	Forwards     Forwards
	RemoteBodies RemoteBodies
	Directory    Directory
	Cache        *Cache
	Now          func() mail.Time    // the clock that stored times are compared with
	AppliedTime  func() mail.Time    // the time of the last log entry applied on this node
	Protocol     func() (int, error) // the cluster's protocol version
	// LeaderContact returns the worst state of contact with a leader since the given time.
	LeaderContact  func(since time.Time) LeaderContact
	RecipientCache RecipientCache
	Signer         func() *policy.Signer // signs mail for customers that has no summary header
	DKIMDomain     func() mail.Domain    // the provider's signing domain
	RecordAbuse    func(relay.Evidence)  // receives spam rejections; must not block
	RecordFailure  func(relay.Failure)   // receives recipients rejected as unknown or for spam; must not block
	OnSourceBlock  func(SourceBlock)     // receives blocked source IPs; must not block
	// IsSuspended reports whether a rule blocks a message that has no hold yet. It must not block.
	IsSuspended func(*spool.Message) bool
	Confirmer   *domaincheck.Confirmer // confirms negative DNS answers; nil on a single node
	Traces      *smtptrace.Registry    // nil disables SMTP tracing
	Log         *slog.Logger
	MailLog     *metric.MailLog
}

// Deps are the dependencies of a session.
type Deps struct {
	Services
	Node     string // this node's name in the cluster
	Spool    Spool
	State    State
	Settings spool.Settings
	Metrics  *Metrics

	Limiter        *rate.Limiter // limits the bandwidth of message data; nil if there is no limit
	ServerConns    *ServerConns
	SmarthostTimes *SmarthostTimes
	ConnSlots      ConnSlots
	Backlog        *atomic.Bool // true while other queues wait for a slot
	OnClaim        func()       // is called when the claim is granted or denied

	// BeginDial lets the scheduler reuse the slot of a session during a lookup or connection attempt. It may call
	// shortenTimeout to reduce the connect timeout.
	BeginDial func(cause spool.Cause, shortenTimeout context.CancelFunc) (end func())

	ATRN *ATRN // nil if the session opens its own connections
	// SourceIP chooses the source addresses for a sender's outbound mail. If nil, those of the SMTP client are used.
	SourceIP func(*spool.Sender) smtpclient.SourceIP

	Smarthosts SmarthostRules
	ReplyRules *providers.Table // the rules for replies from large providers
	// AllowsComplaint counts a spam rejection, and reports whether its network may still count against a customer's server.
	AllowsComplaint func(client relay.Client, reporter netip.Addr) bool
}

// Spool commits a session's commands. Its errors are of type *mail.Error. mail.Unavailable means that the command
// was not committed or that its outcome is unknown.
type Spool interface {
	Claim(ctx context.Context, c spool.Claim) (spool.ClaimResult, error)
	Settle(ctx context.Context, c spool.Settle) (spool.SettleResult, error)
	Finish(ctx context.Context, c spool.Finish) (spool.FinishResult, error)
	SetProblem(ctx context.Context, c spool.SetProblem) error
}

// State gives sessions read access to queues and messages.
type State interface {
	Queue(name spool.QueueName) (spool.Queue, bool, error)
	Problem(name spool.QueueName) (spool.DeliveryProblem, bool, error)
	Split(name spool.QueueName) (spool.Split, error)
	Acceptance(queue spool.QueueName, to mail.Address, now mail.Time) (spool.Acceptance, error)
	Messages(queue spool.QueueName, after mail.ID, err *error) iter.Seq[spool.Message]
	Open(m *spool.Message) (io.ReadCloser, error)
	ReadSmall(m *spool.Message) ([]byte, error) // returns nil if the body must be read with Open
	ActiveSuspension(queue spool.QueueName, now mail.Time) (*spool.Suspension, error)
}

// Mailboxes stores queued mail again, for the local queues, mailboxes or forwards of its recipients.
type Mailboxes interface {
	Enqueue(ctx context.Context, m spool.EnqueueFiltered, forwards []history.Forward, body io.Reader) (spool.EnqueueResult, error)
}

// Forwards expands the recipients of outbound mail for a customer's domain. forward.Forwarder implements it.
type Forwards interface {
	Resolve(to mail.Address) (recipient.Result, error)
	// RerouteTargets returns the targets of r, which was resolved to res, and may reduce res. header is the start of the message.
	RerouteTargets(res *recipient.Result, m *spool.Message, r *spool.Recipient, header policy.Message) ([]spool.Target, []spool.Copy, error)
}

// RecipientCache records which recipients a customer's server accepts. It is used only for accounts with filtering
// enabled.
type RecipientCache interface {
	// RecordPush records that the server has accepted a recipient, or has rejected a probe for it as unknown. A zero
	// reply only withdraws an acceptance. RecordPush must not block.
	RecordPush(login mail.Login, to mail.Address, reply mail.Reply)
}

// ConnSlots counts a session's connections beyond its first toward the node's limits.
type ConnSlots interface {
	// Acquire takes a slot for a further connection of a route, if one can be spared.
	Acquire() bool
	// CountRoute counts the opening (1) or closing (-1) of a further route's first connection. That leaves fewer slots for
	// further connections, but neither waits for one nor delays another queue.
	CountRoute(delta int)
	// Yield reports whether other queues need a slot. If so, the caller must soon call Release(true).
	Yield() bool
	// Release returns a slot.
	Release(wasYielded bool)
}

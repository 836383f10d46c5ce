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
	"bsmtpd/mail/smtptrace"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Config holds the settings of a session. The fields are documented in delivery.Config.
type Config struct {
	Smarthosts            SmarthostRules
	OutboundPort          int
	ConnectionsPerAccount int
	WindowMessages        int
	WindowBytes           mail.Size
	ConnectTimeout        time.Duration
	GreetingTimeout       time.Duration
	CommandTimeout        time.Duration
	DataTimeout           time.Duration
	SessionLimit          time.Duration
	MessageLimit          time.Duration
	Linger                time.Duration
	ClaimTTL              time.Duration
	ReportInterval        time.Duration
	PixPause              time.Duration
}

// Services are the dependencies that a session shares with its scheduler.
type Services struct {
	Mailboxes    Mailboxes
	Forwards     Forwards
	RemoteBodies RemoteBodies // nil if all bodies are local
	Directory    Directory
	Cache        *Cache              // may be nil
	Now          func() mail.Time    // the clock that stored times are compared with; nil for the system clock
	AppliedTime  func() mail.Time    // the time of the last log entry applied on this node; nil to use Now
	Protocol     func() (int, error) // the cluster's protocol version
	// LeaderContact returns the worst state of contact with a leader since the given time. It is nil on a single
	// node.
	LeaderContact  func(since time.Time) LeaderContact
	RecipientCache RecipientCache        // may be nil
	Signer         func() *policy.Signer // signs mail for customers that has no summary header; may be nil
	DKIMDomain     func() mail.Domain    // the provider's signing domain; nil to send all signatures to a smarthost
	RecordAbuse    func(relay.Evidence)  // receives spam rejections; must not block; may be nil
	RecordFailure  func(relay.Failure)   // receives recipients rejected as unknown or for spam; must not block; may be nil
	OnSourceBlock  func(SourceBlock)     // receives blocked source IPs; must not block; may be nil
	// IsSuspended reports whether a rule blocks a message that has no hold yet. It must not block, and may be nil.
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

	Limiter     *rate.Limiter // limits the bandwidth of message data; nil if there is no limit
	Slots       Slots         // is notified of outbound connection attempts
	ServerConns *ServerConns
	Smarthosts  *Smarthosts
	ConnSlots   ConnSlots
	Backlog     *atomic.Bool           // true while other queues wait for a slot; may be nil
	Started     chan<- spool.QueueName // receives the queue's name when the claim is granted or denied; may be nil

	ReplyRules *providers.Table // the rules for replies from large providers
	Complaints ComplaintLimiter // limits the spam complaints that reach RecordAbuse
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

// Slots lets the scheduler reuse the slot of a session that is waiting for a remote server.
type Slots interface {
	// BeginDial is called before a lookup or connection attempt. The scheduler may call shortenTimeout to reduce
	// the connect timeout.
	BeginDial(cause spool.Cause, shortenTimeout context.CancelFunc) Dial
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

// Dial is a lookup or connection attempt in progress.
type Dial interface {
	// Stop is called once, when the attempt has succeeded or failed.
	Stop()
}

// ComplaintLimiter limits how often one network's spam rejections count against a customer's server.
type ComplaintLimiter interface {
	// Allow records a complaint and reports whether it is within the limit.
	Allow(client relay.Client, reporter netip.Addr, now time.Time) bool
}

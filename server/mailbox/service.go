// Package mailbox gives customers access to their mail. Its [Service] is shared by POP3 (server/pop3), IMAP
// (server/imap) and webmail (api).
//
// A [Listener] accepts a [Conn], which gets a [Session] when the customer logs in. A session either opens the
// folders ([Mailbox]) or takes a temporary exclusive lock on all new mail ([Lease]). Both return a [Message]: one
// recipient's copy of a message, byte for byte the same in every protocol.
//
// Errors are *mail.Error. [ClientText] returns the text that may be shown to a customer.
package mailbox

import (
	"context"
	"crypto/tls"
	"errors"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/account/directory"
	"bsmtpd/filter/policy"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/limit"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/spool/folders"
)

// Store proposes mailbox commands, and returns once they are committed and applied locally. cluster.Node implements
// it. After a mail.Unavailable error, the outcome is unknown.
type Store interface {
	command.Proposer
	CommonProtocol() (int, error)
	IndexFolders(context.Context, folders.Index) (done bool, err error)
	DeleteMail(context.Context, folders.Delete) (folders.EditResult, error)
	AppendMail(ctx context.Context, c folders.Append, body io.Reader) (folders.UID, error)
	ImportMail(ctx context.Context, c folders.ImportMessage, body io.Reader) (folders.UID, error)
	ReleaseLease(context.Context, folders.ReleaseLease) (removed int, err error)
}

// Deps holds the dependencies of a Service.
type Deps struct {
	Host     host.Host
	Hostname string // this server's name in greetings
	Node     string
	TempDir  string // for large messages; files named mailbox-* in it are removed

	Store     Store
	Spool     spool.Reader
	Folders   folders.Reader
	Directory directory.Reader
	Quota     quota.Reader
	Limits    func() directory.Limits
	Auth      Authenticator

	// Signer returns the signer for mail that has no summary header. If it is nil, no header is added.
	Signer func() *policy.Signer

	// TrainMoved trains the spam filter on messages that were moved into Junk (spam) or out of it; see
	// filter.Filter.TrainMoved. It may be nil.
	TrainMoved func(ctx context.Context, login mail.Login, to folders.FolderID, uids []folders.UID, spam, undoOnly bool)

	// Admit returns an error if the node cannot store mail now; see smtpd.Deps. If it is nil, mail is always
	// admitted.
	Admit func() error

	// Barrier waits until this node's state is at most one second behind the cluster. It is nil if there are no
	// other nodes.
	Barrier func(context.Context) error

	Log     *slog.Logger
	Metrics *metric.Registry

	DefaultCerts *host.CertReloader // used if tls_cert is empty; nil if there is none
}

// Service manages the mailbox listeners, sessions and leases of a node. Create it with New.
type Service struct {
	deps       Deps
	settings   atomic.Pointer[settings]
	metrics    metrics
	certs      *host.CertReloader // nil if TLS is not configured
	tlsConfig  *tls.Config        // nil if there is no certificate
	slots      limit.Conns
	maxConns   int
	listeners  []*Listener
	indexQueue chan mail.Login // see ScheduleIndex
	tempSeq    atomic.Uint64   // numbers temporary files
	buffers    Buffers

	mu       sync.Mutex // guards the fields below; held only for map operations
	sessions map[mail.Login]int
	watchers map[mail.Login]map[chan struct{}]struct{}
	leases   map[mail.Login]int // leases held or being requested on this node
}

type metrics struct {
	connections *prometheus.GaugeVec
	refused     *prometheus.CounterVec
	logins      *prometheus.CounterVec
	collected   prometheus.Counter
	panics      prometheus.Counter
}

// New returns a Service. Call Listen to open its sockets.
func New(c Config, deps Deps) *Service {
	s := &Service{deps: deps, maxConns: c.MaxConnections, indexQueue: make(chan mail.Login, maxIndexQueue),
		sessions: map[mail.Login]int{}, watchers: map[mail.Login]map[chan struct{}]struct{}{}, leases: map[mail.Login]int{}, metrics: metrics{
			connections: deps.Metrics.GaugeVec("mailbox_connections", "Open POP3 and IMAP connections, by protocol.", "protocol"),
			refused:     deps.Metrics.CounterVecWithValues("mailbox_refused_total", "POP3 and IMAP clients refused, by reason: connections (node limit), account (per-account limit) or in_use (mail locked by another session).", "reason", "connections", "account", "in_use"),
			logins:      deps.Metrics.CounterVecWithValues("mailbox_logins_total", "Successful POP3 and IMAP logins, by protocol. See auth_attempts_total for failures.", "protocol", "pop3", "imap"),
			collected:   deps.Metrics.Counter("mailbox_pop3_fetched_total", "Messages fetched and deleted by POP3, counted per recipient."),
			panics:      deps.Metrics.Counter("mailbox_panics_total", "POP3 and IMAP connections that ended in a panic."),
		}}
	s.listeners = []*Listener{
		{service: s, protocol: "pop3", plainAddrs: c.POP3.Listen, tlsAddrs: c.POP3.ListenTLS, defaultAddr: defaultPOP3},
		{service: s, protocol: "imap", plainAddrs: c.IMAP.Listen, tlsAddrs: c.IMAP.ListenTLS, defaultAddr: defaultIMAP},
	}
	s.SetConfig(c)
	return s
}

// SetConfig reloads the settings, except for listen addresses, certificate paths and MaxConnections.
func (s *Service) SetConfig(c Config) { s.settings.Store(newSettings(c)) }

// Hostname returns the server's name for greetings.
func (s *Service) Hostname() string { return s.deps.Hostname }

// MaxMessageBytes returns the size limit for messages uploaded to a folder.
func (s *Service) MaxMessageBytes() int64 { return int64(s.settings.Load().MaxMessage) }

// signer returns the current signer, or nil if there is none.
func (s *Service) signer() *policy.Signer {
	if s.deps.Signer == nil {
		return nil
	}
	return s.deps.Signer()
}

// keepLimit returns how many bytes of an account's deleted mail stay restorable.
func (s *Service) keepLimit() int64 { return int64(s.settings.Load().MaxDeletedBytes) }

// NotifyChanged signals an account's watchers that its folders have changed. It never blocks.
func (s *Service) NotifyChanged(login mail.Login) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for c := range s.watchers[login] {
		select {
		case c <- struct{}{}:
		default:
		}
	}
}

// addCount adds n to an account's count in s.sessions or s.leases, and returns the new count.
func (s *Service) addCount(counts map[mail.Login]int, login mail.Login, n int) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if n += counts[login]; n == 0 {
		delete(counts, login)
	} else {
		counts[login] = n
	}
	return n
}

// ClientText returns the text to show a customer for err, which omits node and file names. internal reports a
// server-side failure, which the caller should log.
func ClientText(err error) (msg string, internal bool) {
	if body.IsRemoteError(err) {
		return "cannot read the message from the object store; it is not lost, try again later", true
	}
	if e, ok := errors.AsType[*mail.Error](err); ok {
		switch e.Kind {
		case mail.Invalid, mail.NotFound, mail.Exists, mail.Conflict, mail.OverQuota, mail.Limit, mail.Denied:
			return e.Err.Error(), false
		case mail.Broken:
			return "the server cannot read this message; contact your provider", true
		}
	}
	return "temporary server error; try again in a minute", true
}

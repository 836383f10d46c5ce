// Package mailbox lets customers at their mail. It is what POP3 (server/pop3), IMAP (server/imap)
// and the web pages (api) share.
//
// A connection comes through a Door and becomes a Visit when its customer has logged in. A visit has
// either the folders (Box), or all new mail to itself for a while (Loan). Both give a Letter: one
// recipient's copy of a message, the same to the byte whoever asks.
//
// Errors are *mail.Error. Words says what of one a customer is told.
package mailbox

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/account/directory"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// Store makes changes, and returns when they are committed and applied here; cluster.Node does.
// After an error of Kind Unavailable it is open whether one was made.
type Store interface {
	command.Proposer
	IndexFolders(context.Context, folders.Index) (done bool, err error)
	DeleteMail(context.Context, folders.Delete) (folders.EditResult, error)
	AppendMail(ctx context.Context, c folders.Append, body io.Reader) (folders.UID, error)
	ReleaseLease(context.Context, folders.ReleaseLease) (removed int, err error)
}

// Deps are what a Desk works with.
type Deps struct {
	Host     host.Host
	Hostname string // of this server, for greetings
	Node     string
	TempDir  string // for large messages; files named mailbox-* in it are removed

	Store     Store
	Spool     spool.Reader
	Folders   folders.Reader
	Directory directory.Reader
	Quota     quota.Reader
	Limits    func() directory.Limits
	Auth      Authenticator

	// Admit says whether mail may be stored now: see smtpd.Deps. nil: it may.
	Admit func() error

	// Barrier returns when this node knows what the others knew a second ago; nil: there are no others.
	Barrier func(context.Context) error

	Log     *slog.Logger
	Metrics *metric.Registry
}

// Service is a node's. Make it with New.
type Service struct {
	deps       Deps
	settings   atomic.Pointer[settings]
	metrics    metrics
	certs      *host.CertReloader // nil: there is no TLS
	slots      *host.ConnLimiter
	listeners  []*Listener
	indexQueue chan mail.Login // see Grown
	tempSeq    atomic.Uint64   // numbers temporary files
	buffers    Buffers

	mu       sync.Mutex // guards the rest; held for map operations only
	sessions map[mail.Login]int
	watchers map[mail.Login]map[chan struct{}]struct{}
	leases   map[mail.Login]int // loans that are held here, or asked for
}

type metrics struct {
	connections *prometheus.GaugeVec
	refused     *prometheus.CounterVec
	logins      *prometheus.CounterVec
	collected   prometheus.Counter
	panics      prometheus.Counter
}

// New makes a desk. It opens nothing; see Listen.
func New(c Config, deps Deps) *Service {
	s := &Service{deps: deps, slots: host.NewConnLimiter(c.MaxConnections, 0), indexQueue: make(chan mail.Login, maxIndexQueue),
		sessions: map[mail.Login]int{}, watchers: map[mail.Login]map[chan struct{}]struct{}{}, leases: map[mail.Login]int{}, metrics: metrics{
			connections: deps.Metrics.GaugeVec("mailbox_connections", "Open POP3 and IMAP connections, by protocol.", "protocol"),
			refused:     deps.Metrics.CounterVecWithValues("mailbox_refused_total", "POP3 and IMAP clients refused, by reason: connections (node limit), account (per-account limit) or in_use (mail locked by another session).", "reason", "connections", "account", "in_use"),
			logins:      deps.Metrics.CounterVecWithValues("mailbox_logins_total", "Successful POP3 and IMAP logins, by protocol. See signin_total for failures.", "protocol", "pop3", "imap"),
			collected:   deps.Metrics.Counter("mailbox_collected_total", "Messages fetched and deleted by POP3, counted per recipient."),
			panics:      deps.Metrics.Counter("mailbox_panics_total", "POP3 and IMAP connections that ended in a panic."),
		}}
	s.listeners = []*Listener{
		{service: s, protocol: "pop3", plainAddrs: c.POP3.Listen, tlsAddrs: c.POP3.ListenTLS, defaultAddr: defaultPOP3},
		{service: s, protocol: "imap", plainAddrs: c.IMAP.Listen, tlsAddrs: c.IMAP.ListenTLS, defaultAddr: defaultIMAP},
	}
	s.SetConfig(c)
	return s
}

// SetConfig takes new settings. Addresses, certificate files and the number of connections stay.
func (s *Service) SetConfig(c Config) { s.settings.Store(newSettings(c)) }

// Hostname is this server's.
func (s *Service) Hostname() string { return s.deps.Hostname }

// MaxMessageBytes is how many bytes a message may have that is put into a folder.
func (s *Service) MaxMessageBytes() int64 { return int64(s.settings.Load().MaxMessage) }

// keepLimit returns how many bytes of an account's deleted mail stay restorable.
func (s *Service) keepLimit() int64 { return int64(s.settings.Load().KeepDeleted) }

// NotifyChanged is told that the folders of an account are others. It never waits.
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

// addCount adds to a number of one of the desk's maps, and gives it.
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

// ClientText is what a customer is told of an error: not the names of nodes and files. ours: it is none of
// his doing, and belongs into the log.
func ClientText(err error) (msg string, internal bool) {
	var e *mail.Error
	if errors.As(err, &e) {
		switch e.Kind {
		case mail.Invalid, mail.NotFound, mail.Exists, mail.Conflict, mail.OverQuota, mail.Limit, mail.Denied:
			return e.Err.Error(), false
		case mail.Broken:
			return "the server cannot read this message; contact your provider", true
		}
	}
	return "temporary server error; try again in a minute", true
}

// conflictAsUnavailable is an error of the first command of a visit: a Conflict there says that a member is older.
func conflictAsUnavailable(err error) error {
	if mail.KindOf(err) == mail.Conflict {
		return &mail.Error{Op: "open the mailbox", Kind: mail.Unavailable, Err: err}
	}
	return err
}

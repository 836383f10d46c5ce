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

// Keeper makes changes, and returns when they are committed and applied here; cluster.Node does.
// After an error of Kind Unavailable it is open whether one was made.
type Keeper interface {
	command.Proposer
	SortMail(context.Context, folders.Index) (done bool, err error)
	DeleteMail(context.Context, folders.Delete) (folders.EditResult, error)
	AppendMail(ctx context.Context, c folders.Append, body io.Reader) (folders.UID, error)
	ReturnMail(context.Context, folders.ReleaseLease) (taken int, err error)
}

// Deps are what a Desk works with.
type Deps struct {
	Host     host.Host
	Hostname string // of this server, for greetings
	Node     string
	TempDir  string // for large messages; files named mailbox-* in it are removed

	Keeper    Keeper
	Spool     spool.Reader
	Folders   folders.Reader
	Directory directory.Reader
	Quota     quota.Reader
	Limits    func() directory.Limits
	SignIn    SignIn

	// Admit says whether mail may be stored now: see smtpd.Deps. nil: it may.
	Admit func() error

	// Fresh returns when this node knows what the others knew a second ago; nil: there are no others.
	Fresh func(context.Context) error

	Log     *slog.Logger
	Metrics *metric.Registry
}

// Desk is a node's. Make it with New.
type Desk struct {
	deps    Deps
	set     atomic.Pointer[settings]
	m       metrics
	certs   *host.CertReloader // nil: there is no TLS
	places  *host.ConnLimiter
	doors   []*Door
	grown   chan mail.Login // see Grown
	temps   atomic.Uint64   // numbers temporary files
	buffers Buffers

	mu       sync.Mutex // guards the rest; held for map operations only
	visits   map[mail.Login]int
	watchers map[mail.Login]map[chan struct{}]struct{}
	borrows  map[mail.Login]int // loans that are held here, or asked for
}

type metrics struct {
	connections *prometheus.GaugeVec
	refused     *prometheus.CounterVec
	logins      *prometheus.CounterVec
	collected   prometheus.Counter
	panics      prometheus.Counter
}

// New makes a desk. It opens nothing; see Listen.
func New(c Config, d Deps) *Desk {
	desk := &Desk{deps: d, places: host.NewConnLimiter(c.MaxConnections, 0), grown: make(chan mail.Login, maxGrown),
		visits: map[mail.Login]int{}, watchers: map[mail.Login]map[chan struct{}]struct{}{}, borrows: map[mail.Login]int{}, m: metrics{
			connections: d.Metrics.GaugeVec("mailbox_connections", "Open POP3 and IMAP connections, by protocol.", "protocol"),
			refused:     d.Metrics.CounterVecWithValues("mailbox_refused_total", "POP3 and IMAP clients refused, by reason: connections (node limit), account (per-account limit) or in_use (mail locked by another session).", "reason", "connections", "account", "in_use"),
			logins:      d.Metrics.CounterVecWithValues("mailbox_logins_total", "Successful POP3 and IMAP logins, by protocol. See signin_total for failures.", "protocol", "pop3", "imap"),
			collected:   d.Metrics.Counter("mailbox_collected_total", "Messages fetched and deleted by POP3, counted per recipient."),
			panics:      d.Metrics.Counter("mailbox_panics_total", "POP3 and IMAP connections that ended in a panic."),
		}}
	desk.doors = []*Door{
		{desk: desk, name: "pop3", plain: c.POP3.Listen, secure: c.POP3.ListenTLS, usual: defaultPOP3},
		{desk: desk, name: "imap", plain: c.IMAP.Listen, secure: c.IMAP.ListenTLS, usual: defaultIMAP},
	}
	desk.SetConfig(c)
	return desk
}

// SetConfig takes new settings. Addresses, certificate files and the number of connections stay.
func (d *Desk) SetConfig(c Config) { d.set.Store(newSettings(c)) }

// Hostname is this server's.
func (d *Desk) Hostname() string { return d.deps.Hostname }

// Largest is how many bytes a message may have that is put into a folder.
func (d *Desk) Largest() int64 { return int64(d.set.Load().MaxMessage) }

// keepLimit returns how many bytes of an account's deleted mail stay restorable.
func (d *Desk) keepLimit() int64 { return int64(d.set.Load().KeepDeleted) }

// Changed is told that the folders of an account are others. It never waits.
func (d *Desk) Changed(login mail.Login) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for c := range d.watchers[login] {
		select {
		case c <- struct{}{}:
		default:
		}
	}
}

// count adds to a number of one of the desk's maps, and gives it.
func (d *Desk) count(of map[mail.Login]int, login mail.Login, n int) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	if n += of[login]; n == 0 {
		delete(of, login)
	} else {
		of[login] = n
	}
	return n
}

// Words is what a customer is told of an error: not the names of nodes and files. ours: it is none of
// his doing, and belongs into the log.
func Words(err error) (words string, ours bool) {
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

// notYet is an error of the first command of a visit: a Conflict there says that a member is older.
func notYet(err error) error {
	if mail.KindOf(err) == mail.Conflict {
		return &mail.Error{Op: "open the mailbox", Kind: mail.Unavailable, Err: err}
	}
	return err
}

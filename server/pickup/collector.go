// Package pickup queues mail from local programs, such as cron and PHP, that call sendmail. The sendmail command
// leaves a file in the pickup directory, and a [Collector] processes it. Submission needs neither a network nor a
// password, and works while the node is down.
package pickup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"runtime/debug"
	"strings"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/account/relay"
	"bsmtpd/filter/rulebook"
	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/server/pickup/maildrop"
	"bsmtpd/spool"
)

const (
	rescanInterval  = 10 * time.Second // scan interval in the absence of change notifications
	storeTimeout    = time.Minute
	retryInterval   = 10 * time.Minute // delay for a deferred file, for example when a recipient is over quota
	maxFileAge      = 5 * 24 * time.Hour
	maxPartialAge   = 24 * time.Hour // age at which an unfinished file is removed
	maxFilesPerScan = 1000
	maxNameBytes    = 100 // length of a file name
	refusedSuffix   = ".refused"
)

// dirMode lets all users create files in the pickup directory, but not list it or remove the files of others.
const dirMode = uint32(fs.ModeSticky | 0o733)

// Queue stores messages.
type Queue interface {
	// StoreMessage stores the message of a pickup file. It returns mail.Exists if that file was already stored.
	StoreMessage(ctx context.Context, m intake.Message, body io.Reader) (spool.EnqueueResult, error)
}

// Deps holds the dependencies of a Collector.
type Deps struct {
	Host           host.Host
	Hostname       string
	Node           string
	Queue          Queue
	Relay          relay.Reader
	Resolver       Resolver
	Outbound       OutboundChecker
	IsForgedHeader func(field []byte) bool     // see smtpd.Filter
	Barrier        func(context.Context) error // waits until this node has caught up; nil on a single node
	Admit          func() error                // returns an error if the node cannot accept mail now
	KeepSubjects   func() bool                 // see smtpd.Deps

	// CheckRules applies operator rules to a recipient, and returns errors like those of OutboundChecker. It is nil
	// if there are no rules.
	CheckRules func(context.Context, rulebook.Mail) error

	// ComposeBounce builds the DSN for a rejected message.
	ComposeBounce func(dsn spool.PendingDSN, original io.Reader) (data []byte, err error)
	Log           *slog.Logger
	Metrics       *metric.Registry
}

// Collector queues the messages in the pickup directory. Each node has one. Create it with New and start it with
// Run.
type Collector struct {
	deps     Deps
	dir      string
	config   atomic.Pointer[Config]
	outcomes *prometheus.CounterVec
	dirErr   atomic.Pointer[error] // why the directory is unusable; nil if it is usable

	// The remaining fields are used only by Run's goroutine.
	retryAt      map[string]time.Time // earliest retry time of each deferred file
	removed      []string             // durably removed files whose pickup records can be deleted
	unsynced     []string             // files removed in this scan, which a crash could bring back
	pauseLogged  bool                 // the current pause has been logged
	bounceWindow time.Time            // start of the hour that bounces covers
	bounces      int
}

// New returns a Collector. cfg must have passed Check.
func New(cfg Config, d Deps) *Collector {
	c := &Collector{deps: d, dir: cfg.Dir, retryAt: map[string]time.Time{},
		outcomes: d.Metrics.CounterVec("pickup_files_total", "Pickup files processed, by outcome: taken, refused (kept as NAME.refused; see the log) or later (deferred).", "outcome")}
	c.SetConfig(cfg)
	return c
}

// SetConfig reloads the settings. Changing the directory requires a restart.
func (c *Collector) SetConfig(cfg Config) { c.config.Store(&cfg) }

// Run processes the pickup directory until ctx is canceled.
func (c *Collector) Run(ctx context.Context) error {
	if c.dir == "" {
		return nil
	}
	if err := c.MakeDir(); err != nil {
		c.deps.Log.Error("cannot create the pickup directory, so local submission is disabled; create it with mode 1733, owned by the server's user, and restart", "dir", c.dir, "error", err)
		c.dirErr.Store(&err)
		return nil
	}
	c.loadRemoved()
	host.WatchDir(ctx, c.deps.Host.FS, c.dir, rescanInterval, func() { c.scan(ctx) }, nil)
	return nil
}

// Warnings reports a pickup directory that cannot be created or read.
func (c *Collector) Warnings() []string {
	err := c.dirErr.Load()
	if err == nil {
		return nil
	}
	return []string{fmt.Sprintf("relay.pickup.dir: local mail (sendmail) is disabled: %v; "+
		"make %s a directory with mode 1733, owned by the server's user, and restart", *err, c.dir)}
}

// MakeDir creates the pickup directory if it is configured and does not exist.
func (c *Collector) MakeDir() error {
	if c.dir == "" {
		return nil
	}
	fsys := c.deps.Host.FS
	if _, err := fsys.Stat(c.dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := fsys.MkdirAll(c.dir, 0o755); err != nil {
		return err
	}
	return fsys.Chmod(c.dir, dirMode)
}

// loadRemoved finds pickup records whose files were removed before the last shutdown, so that the records can be
// deleted.
func (c *Collector) loadRemoved() {
	var err error
	for name := range c.deps.Relay.PickedUpFiles(c.deps.Node, &err) {
		if _, serr := c.deps.Host.FS.Stat(c.path(name)); errors.Is(serr, fs.ErrNotExist) && len(c.removed) < relay.MaxRemovedFiles {
			c.removed = append(c.removed, name)
		}
	}
	if err != nil {
		c.deps.Log.Error("cannot read the records of processed pickup files", "error", err)
	}
}

func (c *Collector) path(name string) string { return c.deps.Host.FS.PathJoin(c.dir, name) }

// scan processes the files that are due. A node-wide failure ends the scan, but one bad file never blocks the
// others.
func (c *Collector) scan(ctx context.Context) {
	names, err := c.deps.Host.FS.List(c.dir)
	if err != nil {
		c.deps.Log.Error("cannot read the pickup directory", "dir", c.dir, "error", err)
		c.dirErr.Store(&err)
		return
	}
	c.dirErr.Store(nil)
	c.prune(names)
	defer c.syncRemovals()
	processed := 0
	for _, name := range names {
		if !strings.HasSuffix(name, maildrop.Suffix) || time.Now().Before(c.retryAt[name]) {
			continue
		}
		if ctx.Err() != nil || processed == maxFilesPerScan {
			break
		}
		processed++
		if err := c.deps.Admit(); err != nil {
			c.logPaused(err)
			return
		}
		err := c.processFile(ctx, name)
		if mail.KindOf(err) == mail.Unavailable && err != nil {
			c.logPaused(err)
			return
		}
		c.pauseLogged = false
	}
}

// syncRemovals syncs the directory so that removed files cannot reappear. Only then may their pickup records be
// deleted.
func (c *Collector) syncRemovals() {
	if len(c.unsynced) == 0 {
		return
	}
	if err := host.SyncDir(c.deps.Host.FS, c.dir); err != nil {
		c.deps.Log.Warn("cannot sync the pickup directory", "dir", c.dir, "error", err)
		return
	}
	c.removed = append(c.removed, c.unsynced[:min(len(c.unsynced), relay.MaxRemovedFiles-len(c.removed))]...)
	c.unsynced = nil
}

// logPaused logs why pickup is paused, once per pause.
func (c *Collector) logPaused(err error) {
	if !c.pauseLogged {
		c.pauseLogged = true
		c.deps.Log.Warn("pickup paused; local submissions remain in the pickup directory", "dir", c.dir, "why", err)
	}
}

// processFile queues, defers or rejects one pickup file. It returns an error only for a node-wide failure.
func (c *Collector) processFile(ctx context.Context, name string) (err error) {
	defer func() {
		if r := recover(); r != nil {
			c.deps.Log.Error("panic while processing a pickup file; please report this bug", "file", name, "panic", r, "stack", string(debug.Stack()))
			c.retryAt[name], err = time.Now().Add(retryInterval), nil
		}
	}()
	if len(name) > maxNameBytes {
		return c.rejectFile(name, "file name too long")
	}
	f, err := c.deps.Host.FS.OpenOwned(c.path(name))
	var data []byte
	if err == nil {
		data, err = io.ReadAll(io.LimitReader(f, maildrop.MaxFileBytes+1))
		f.Close()
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil // removed since the directory was listed
	case errors.Is(err, host.ErrNotRegular):
		return c.rejectFile(name, "not a regular file, or has multiple hard links")
	case errors.Is(err, fs.ErrPermission):
		return c.rejectFile(name, "the server has no permission to read the file")
	case err != nil:
		c.deps.Log.Warn("cannot read pickup file; will retry", "file", name, "error", err)
		c.retryAt[name] = time.Now().Add(retryInterval)
		return nil
	case len(data) > maildrop.MaxFileBytes:
		return c.rejectFile(name, fmt.Sprintf("file is larger than %s", mail.Size(maildrop.MaxFileBytes)))
	}
	env, msg, err := maildrop.Decode(data)
	if err != nil {
		return c.rejectFile(name, err.Error())
	}
	if u := env.Submitter; u != nil && f.IsOwn {
		f.UID, f.User = u.UID, u.Name
	}
	ctx, cancel := context.WithTimeout(ctx, storeTimeout)
	defer cancel()
	err = c.store(ctx, name, f, env, msg)
	var rej *rejection
	switch {
	case errors.As(err, &rej) && (rej.permanent || c.isExpired(name)):
		if err := c.bounce(ctx, name, f, env, msg, rej.reason); err != nil {
			return err
		}
		c.removeSplitFiles(name)
		return c.rejectFile(name, rej.reason)
	case errors.As(err, &rej):
		return c.deferFile(name, rej.reason)
	case err == nil || mail.KindOf(err) == mail.Exists:
	case mail.KindOf(err) == mail.Invalid:
		return c.rejectFile(name, err.Error())
	case mail.KindOf(err) == mail.Unavailable, mail.KindOf(err) == mail.LowSpace, ctx.Err() != nil:
		return &mail.Error{Kind: mail.Unavailable, Err: err}
	default:
		return c.deferFile(name, err.Error())
	}
	if err := c.scheduleDeferred(name); err != nil {
		c.deps.Log.Error("local submission queued, but cannot reschedule its remaining recipients; will retry", "file", name, "error", err)
		c.retryAt[name] = time.Now().Add(retryInterval)
		return nil
	}
	c.outcomes.WithLabelValues("taken").Inc()
	return c.remove(name)
}

// remove removes a file whose message has been queued. A failure cannot cause a duplicate; see relay.Pickup.
func (c *Collector) remove(name string) error {
	delete(c.retryAt, name)
	if err := c.deps.Host.FS.Remove(c.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.deps.Log.Error("local submission queued, but cannot remove its pickup file", "file", name, "error", err)
		c.retryAt[name] = time.Now().Add(retryInterval)
		return nil
	}
	c.unsynced = append(c.unsynced, name)
	return nil
}

// deferFile schedules a retry for a file, or rejects the file if it has expired.
func (c *Collector) deferFile(name, reason string) error {
	if c.isExpired(name) {
		return c.rejectFile(name, reason)
	}
	c.outcomes.WithLabelValues("later").Inc()
	c.deps.Log.Info("local submission deferred", "file", name, "why", reason)
	c.retryAt[name] = time.Now().Add(retryInterval)
	return nil
}

// isExpired reports whether a file is older than maxFileAge.
func (c *Collector) isExpired(name string) bool {
	info, err := c.deps.Host.FS.Stat(c.path(name))
	return err == nil && time.Since(info.ModTime()) > maxFileAge
}

// rejectFile renames a file with refusedSuffix, so that the operator can fix the problem and resubmit it.
func (c *Collector) rejectFile(name, reason string) error {
	delete(c.retryAt, name)
	c.outcomes.WithLabelValues("refused").Inc()
	newName := name[:min(len(name), maxNameBytes)] + refusedSuffix
	if err := c.deps.Host.FS.Rename(c.path(name), c.path(newName)); err != nil {
		c.retryAt[name] = time.Now().Add(retryInterval)
		c.deps.Log.Error("local submission rejected, but cannot rename its pickup file", "file", name, "why", reason, "error", err)
		return nil
	}
	c.deps.Log.Warn("local submission rejected; to retry, rename the file to its original name", "file", c.path(newName), "why", reason)
	return nil
}

// prune removes old unfinished files, and the retry times of files that are gone. Rejected files are kept, because
// sendmail reported success for them.
func (c *Collector) prune(names []string) {
	for _, name := range names {
		if !strings.HasPrefix(name, ".") {
			continue
		}
		if info, err := c.deps.Host.FS.Stat(c.path(name)); err == nil && time.Since(info.ModTime()) > maxPartialAge {
			c.deps.Host.FS.Remove(c.path(name))
		}
	}
	if len(c.retryAt) > 0 {
		remaining := map[string]time.Time{}
		for _, name := range names {
			if at, ok := c.retryAt[name]; ok {
				remaining[name] = at
			}
		}
		c.retryAt = remaining
	}
}

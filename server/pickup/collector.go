// Package pickup takes the mail that programs on this machine leave in a folder: cron, PHP, and
// whoever calls sendmail. They need neither the network nor a password, and the node need not run.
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

	"bsmtpd/account/directory"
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
	rescanInterval  = 10 * time.Second // how often the folder is looked at even when the system tells of no change
	storeTimeout    = time.Minute
	retryInterval   = 10 * time.Minute // a message whose recipient has no room, for example
	maxFileAge      = 5 * 24 * time.Hour
	maxPartialAge   = 24 * time.Hour // after which a file that was never finished is removed
	maxFilesPerScan = 1000           // files of one pass
	maxNameBytes    = 100            // bytes of a file's name
	refusedSuffix   = ".refused"
)

// dirMode lets everybody put files there, and nobody see or take those of others.
const dirMode = uint32(fs.ModeSticky | 0o733)

// Queue keeps messages.
type Queue interface {
	// StoreMessage keeps the mail of a file. mail.Exists: it was kept before.
	StoreMessage(ctx context.Context, m intake.Message, body io.Reader) (spool.EnqueueResult, error)
}

// Deps are what a Collector works with.
type Deps struct {
	Host              host.Host
	Hostname          string
	Node              string
	Queue             Queue
	Relay             relay.Reader
	Directory         directory.Reader
	Outbound          OutboundChecker
	Postmaster        func() mail.Address // who gets mail for users of this machine; empty: Home does
	PostmasterAccount func(context.Context) (*directory.Account, error)
	IsForgedHeader    func(field []byte) bool     // see smtpd.Filter
	Barrier           func(context.Context) error // returns when this node knows what the others know; nil: it is alone
	Admit             func() error                // why no mail is taken in now

	// CheckRules may refuse a recipient by an operator's rule, as the Desk does; nil: there are none.
	CheckRules func(context.Context, rulebook.Mail) error

	// ComposeBounce writes the notification about mail that nobody takes.
	ComposeBounce func(dsn spool.PendingDSN, original io.Reader) (data []byte, err error)
	Log           *slog.Logger
	Metrics       *metric.Registry
}

// Collector is a node's. Make it with New, then Run it.
type Collector struct {
	deps     Deps
	dir      string
	config   atomic.Pointer[Config]
	outcomes *prometheus.CounterVec

	// Of Run.
	retryAt      map[string]time.Time // files that are not to be tried before
	removed      []string             // files that are removed for good, and whose rows still stand
	unsynced     []string             // that were removed in this pass: a crash may bring them back
	pauseLogged  bool                 // the log knows that nothing can be taken now
	bounceWindow time.Time            // since when told counts notifications
	bounces      int
}

// New makes a collector. c must have passed Check.
func New(cfg Config, d Deps) *Collector {
	c := &Collector{deps: d, dir: cfg.Dir, retryAt: map[string]time.Time{},
		outcomes: d.Metrics.CounterVec("pickup_files_total", "Pickup files processed, by outcome: taken, refused (kept as NAME.refused; see the log) or later (deferred).", "outcome")}
	c.SetConfig(cfg)
	return c
}

// SetConfig takes new settings. Another folder needs a restart.
func (c *Collector) SetConfig(cfg Config) { c.config.Store(&cfg) }

// Run takes what is there until ctx ends.
func (c *Collector) Run(ctx context.Context) error {
	if c.dir == "" {
		return nil
	}
	if err := c.MakeDir(); err != nil {
		c.deps.Log.Error("cannot create the pickup directory, so local submission is disabled; create it with mode 1733, owned by the server's user, and restart", "dir", c.dir, "error", err)
		return nil
	}
	c.loadRemoved()
	host.WatchDir(ctx, c.deps.Host.FS, c.dir, rescanInterval, func() { c.scan(ctx) }, nil)
	return nil
}

// MakeDir makes the folder, where one is wanted and is not there.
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

// loadRemoved finds the files that were removed before the node ended, and whose rows still stand.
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

// scan takes what is there. A fault of the whole node ends the pass; one file never stops others.
func (c *Collector) scan(ctx context.Context) {
	names, err := c.deps.Host.FS.List(c.dir)
	if err != nil {
		c.deps.Log.Error("cannot read the pickup directory", "dir", c.dir, "error", err)
		return
	}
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

// syncRemovals makes sure that the files that were removed do not come back. Only then their rows may go.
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

// logPaused tells once why nothing is taken.
func (c *Collector) logPaused(err error) {
	if !c.pauseLogged {
		c.pauseLogged = true
		c.deps.Log.Warn("pickup paused; local submissions remain in the pickup directory", "dir", c.dir, "why", err)
	}
}

// processFile stores the mail of one file and removes it. An error is one of the node.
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
		return nil // somebody took it back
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

// remove removes a file whose mail is stored. It cannot be sent twice: see relay.Pickup.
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

// deferFile leaves a file for later, if it is not too old.
func (c *Collector) deferFile(name, reason string) error {
	if c.isExpired(name) {
		return c.rejectFile(name, reason)
	}
	c.outcomes.WithLabelValues("later").Inc()
	c.deps.Log.Info("local submission deferred", "file", name, "why", reason)
	c.retryAt[name] = time.Now().Add(retryInterval)
	return nil
}

// isExpired reports a file that was tried for long enough.
func (c *Collector) isExpired(name string) bool {
	info, err := c.deps.Host.FS.Stat(c.path(name))
	return err == nil && time.Since(info.ModTime()) > maxFileAge
}

// rejectFile keeps a file under another name: whatever was wrong may be put right.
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

// prune removes the files that were never finished. Refused ones stay: their senders were told that they were taken.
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

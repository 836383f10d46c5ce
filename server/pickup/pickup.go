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
	rescan        = 10 * time.Second // how often the folder is looked at even when the system tells of no change
	storeTime     = time.Minute
	tryAgain      = 10 * time.Minute // a message whose recipient has no room, for example
	giveUp        = 5 * 24 * time.Hour
	halfDone      = 24 * time.Hour // after which a file that was never finished is removed
	maxPass       = 1000           // files of one pass
	maxName       = 100            // bytes of a file's name
	refusedSuffix = ".refused"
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
	Host       host.Host
	Hostname   string
	Node       string
	Queue      Queue
	Relay      relay.Reader
	Directory  directory.Reader
	Desk       Desk
	Postmaster func() mail.Address // who gets mail for users of this machine; empty: Home does
	Home       func(context.Context) (*directory.Account, error)
	Forged     func(field []byte) bool     // see smtpd.Filter
	Fresh      func(context.Context) error // returns when this node knows what the others know; nil: it is alone
	Admit      func() error                // why no mail is taken in now

	// Rulebook may refuse a recipient by an operator's rule, as the Desk does; nil: there are none.
	Rulebook func(context.Context, rulebook.Mail) error

	// Return writes the notification about mail that nobody takes.
	Return  func(o spool.PendingDSN, original io.Reader) (text []byte, err error)
	Log     *slog.Logger
	Metrics *metric.Registry
}

// Collector is a node's. Make it with New, then Run it.
type Collector struct {
	deps  Deps
	dir   string
	set   atomic.Pointer[Config]
	files *prometheus.CounterVec

	// Of Run.
	later map[string]time.Time // files that are not to be tried before
	gone  []string             // files that are removed for good, and whose rows still stand
	fresh []string             // that were removed in this pass: a crash may bring them back
	mute  bool                 // the log knows that nothing can be taken now
	hour  time.Time            // since when told counts notifications
	told  int
}

// New makes a collector. c must have passed Check.
func New(c Config, d Deps) *Collector {
	k := &Collector{deps: d, dir: c.Dir, later: map[string]time.Time{},
		files: d.Metrics.CounterVec("pickup_files_total", "Pickup files processed, by outcome: taken, refused (kept as NAME.refused; see the log) or later (deferred).", "outcome")}
	k.SetConfig(c)
	return k
}

// SetConfig takes new settings. Another folder needs a restart.
func (k *Collector) SetConfig(c Config) { k.set.Store(&c) }

// Run takes what is there until ctx ends.
func (k *Collector) Run(ctx context.Context) error {
	if k.dir == "" {
		return nil
	}
	if err := k.MakeFolder(); err != nil {
		k.deps.Log.Error("cannot create the pickup directory, so local submission is disabled; create it with mode 1733, owned by the server's user, and restart", "dir", k.dir, "error", err)
		return nil
	}
	k.recall()
	host.WatchDir(ctx, k.deps.Host.FS, k.dir, rescan, func() { k.look(ctx) }, nil)
	return nil
}

// MakeFolder makes the folder, where one is wanted and is not there.
func (k *Collector) MakeFolder() error {
	if k.dir == "" {
		return nil
	}
	files := k.deps.Host.FS
	if _, err := files.Stat(k.dir); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	if err := files.MkdirAll(k.dir, 0o755); err != nil {
		return err
	}
	return files.Chmod(k.dir, dirMode)
}

// recall finds the files that were removed before the node ended, and whose rows still stand.
func (k *Collector) recall() {
	var err error
	for name := range k.deps.Relay.PickedUpFiles(k.deps.Node, &err) {
		if _, serr := k.deps.Host.FS.Stat(k.path(name)); errors.Is(serr, fs.ErrNotExist) && len(k.gone) < relay.MaxRemovedFiles {
			k.gone = append(k.gone, name)
		}
	}
	if err != nil {
		k.deps.Log.Error("cannot read the records of processed pickup files", "error", err)
	}
}

func (k *Collector) path(name string) string { return k.deps.Host.FS.PathJoin(k.dir, name) }

// look takes what is there. A fault of the whole node ends the pass; one file never stops others.
func (k *Collector) look(ctx context.Context) {
	names, err := k.deps.Host.FS.List(k.dir)
	if err != nil {
		k.deps.Log.Error("cannot read the pickup directory", "dir", k.dir, "error", err)
		return
	}
	k.tidy(names)
	defer k.settle()
	taken := 0
	for _, name := range names {
		if !strings.HasSuffix(name, maildrop.Suffix) || time.Now().Before(k.later[name]) {
			continue
		}
		if ctx.Err() != nil || taken == maxPass {
			break
		}
		taken++
		if err := k.deps.Admit(); err != nil {
			k.waits(err)
			return
		}
		err := k.take(ctx, name)
		if mail.KindOf(err) == mail.Unavailable && err != nil {
			k.waits(err)
			return
		}
		k.mute = false
	}
}

// settle makes sure that the files that were removed do not come back. Only then their rows may go.
func (k *Collector) settle() {
	if len(k.fresh) == 0 {
		return
	}
	if err := host.SyncDir(k.deps.Host.FS, k.dir); err != nil {
		k.deps.Log.Warn("cannot sync the pickup directory", "dir", k.dir, "error", err)
		return
	}
	k.gone = append(k.gone, k.fresh[:min(len(k.fresh), relay.MaxRemovedFiles-len(k.gone))]...)
	k.fresh = nil
}

// waits tells once why nothing is taken.
func (k *Collector) waits(err error) {
	if !k.mute {
		k.mute = true
		k.deps.Log.Warn("pickup paused; local submissions remain in the pickup directory", "dir", k.dir, "why", err)
	}
}

// take stores the mail of one file and removes it. An error is one of the node.
func (k *Collector) take(ctx context.Context, name string) (err error) {
	defer func() {
		if r := recover(); r != nil {
			k.deps.Log.Error("panic while processing a pickup file; please report this bug", "file", name, "panic", r, "stack", string(debug.Stack()))
			k.later[name], err = time.Now().Add(tryAgain), nil
		}
	}()
	if len(name) > maxName {
		return k.refuse(name, "file name too long")
	}
	f, err := k.deps.Host.FS.OpenOwned(k.path(name))
	var data []byte
	if err == nil {
		data, err = io.ReadAll(io.LimitReader(f, maildrop.MaxFile+1))
		f.Close()
	}
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil // somebody took it back
	case errors.Is(err, host.ErrNotRegular):
		return k.refuse(name, "not a regular file, or has multiple hard links")
	case errors.Is(err, fs.ErrPermission):
		return k.refuse(name, "the server has no permission to read the file")
	case err != nil:
		k.deps.Log.Warn("cannot read pickup file; will retry", "file", name, "error", err)
		k.later[name] = time.Now().Add(tryAgain)
		return nil
	case len(data) > maildrop.MaxFile:
		return k.refuse(name, fmt.Sprintf("file is larger than %s", mail.Size(maildrop.MaxFile)))
	}
	l, text, err := maildrop.Read(data)
	if err != nil {
		return k.refuse(name, err.Error())
	}
	ctx, cancel := context.WithTimeout(ctx, storeTime)
	defer cancel()
	err = k.store(ctx, name, f, l, text)
	var no *refusal
	switch {
	case errors.As(err, &no) && (no.final || k.old(name)):
		if err := k.giveBack(ctx, name, f, l, text, no.why); err != nil {
			return err
		}
		k.unsplit(name)
		return k.refuse(name, no.why)
	case errors.As(err, &no):
		return k.wait(name, no.why)
	case err == nil || mail.KindOf(err) == mail.Exists:
	case mail.KindOf(err) == mail.Invalid:
		return k.refuse(name, err.Error())
	case mail.KindOf(err) == mail.Unavailable, mail.KindOf(err) == mail.LowSpace, ctx.Err() != nil:
		return &mail.Error{Kind: mail.Unavailable, Err: err}
	default:
		return k.wait(name, err.Error())
	}
	if err := k.goOn(name); err != nil {
		k.deps.Log.Error("local submission queued, but cannot reschedule its remaining recipients; will retry", "file", name, "error", err)
		k.later[name] = time.Now().Add(tryAgain)
		return nil
	}
	k.files.WithLabelValues("taken").Inc()
	return k.remove(name)
}

// remove removes a file whose mail is stored. It cannot be sent twice: see relay.Pickup.
func (k *Collector) remove(name string) error {
	delete(k.later, name)
	if err := k.deps.Host.FS.Remove(k.path(name)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		k.deps.Log.Error("local submission queued, but cannot remove its pickup file", "file", name, "error", err)
		k.later[name] = time.Now().Add(tryAgain)
		return nil
	}
	k.fresh = append(k.fresh, name)
	return nil
}

// wait leaves a file for later, if it is not too old.
func (k *Collector) wait(name, why string) error {
	if k.old(name) {
		return k.refuse(name, why)
	}
	k.files.WithLabelValues("later").Inc()
	k.deps.Log.Info("local submission deferred", "file", name, "why", why)
	k.later[name] = time.Now().Add(tryAgain)
	return nil
}

// old reports a file that was tried for long enough.
func (k *Collector) old(name string) bool {
	info, err := k.deps.Host.FS.Stat(k.path(name))
	return err == nil && time.Since(info.ModTime()) > giveUp
}

// refuse keeps a file under another name: whatever was wrong may be put right.
func (k *Collector) refuse(name, why string) error {
	delete(k.later, name)
	k.files.WithLabelValues("refused").Inc()
	kept := name[:min(len(name), maxName)] + refusedSuffix
	if err := k.deps.Host.FS.Rename(k.path(name), k.path(kept)); err != nil {
		k.later[name] = time.Now().Add(tryAgain)
		k.deps.Log.Error("local submission rejected, but cannot rename its pickup file", "file", name, "why", why, "error", err)
		return nil
	}
	k.deps.Log.Warn("local submission rejected; to retry, rename the file to its original name", "file", k.path(kept), "why", why)
	return nil
}

// tidy removes the files that were never finished. Refused ones stay: their senders were told that they were taken.
func (k *Collector) tidy(names []string) {
	for _, name := range names {
		if !strings.HasPrefix(name, ".") {
			continue
		}
		if info, err := k.deps.Host.FS.Stat(k.path(name)); err == nil && time.Since(info.ModTime()) > halfDone {
			k.deps.Host.FS.Remove(k.path(name))
		}
	}
	if len(k.later) > 0 {
		still := map[string]time.Time{}
		for _, name := range names {
			if at, waits := k.later[name]; waits {
				still[name] = at
			}
		}
		k.later = still
	}
}

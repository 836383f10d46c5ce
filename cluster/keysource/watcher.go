package keysource

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/cluster/atrest"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// How often it is looked whether the key in use is still given.
const (
	keyFileLook     = 15 * time.Second
	keyCommandLook  = 15 * time.Minute
	keyCommandAgain = time.Minute // while something is wrong
)

// Deps are the dependencies of a Watcher.
type Deps struct {
	Host      host.Host
	Reload    func() (Config, error)                     // reads the configuration that the next start would use
	ActiveKey func() string                              // returns the name of the key in use, or "" if there is none
	Apply     func(keys atrest.Given, rotate bool) error // switches the data directory to the keys
	Log       *slog.Logger
}

// Watcher monitors the key source of a running node.
type Watcher struct {
	deps     Deps
	turn     chan struct{}          // a lock, held while the keys are loaded and used
	settings atomic.Pointer[Config] // as of the last reload
	changed  chan struct{}          // signals a reload to Run
	warning  atomic.Pointer[string]
}

// NewWatcher returns a Watcher for the configuration that the node started with.
func NewWatcher(c Config, deps Deps) *Watcher {
	w := &Watcher{deps: deps, turn: make(chan struct{}, 1), changed: make(chan struct{}, 1)}
	w.settings.Store(&c)
	return w
}

// Reload does what the settings ask for that the next start would read; anew: it is to be an exchange in any case.
func (w *Watcher) Reload(anew bool) error {
	w.turn <- struct{}{}
	defer func() { <-w.turn }()
	c, err := w.deps.Reload()
	if err != nil {
		return err
	}
	w.settings.Store(&c)
	select {
	case w.changed <- struct{}{}:
	default:
	}
	given, err := LoadDurable(w.deps.Host, c)
	defer w.judgeKeys(given, err)
	switch {
	case err != nil:
		return err
	case anew && given.Off:
		return mail.Fail(mail.Conflict, "node.encryption.off is set; remove it first")
	case anew && !given.On():
		return mail.Fail(mail.Conflict, `no key is configured: create one with "bsmtpd key new FILE" and set node.encryption.key_file`)
	}
	return w.deps.Apply(given, anew)
}

// Run asks the file or the command from time to time, and changes nothing.
func (w *Watcher) Run(ctx context.Context) error {
	for {
		var due <-chan time.Time
		if c := w.settings.Load(); c.KeyFile != "" {
			due = time.After(keyFileLook)
		} else if c.KeyCommand != "" && w.warning.Load() == nil {
			due = time.After(keyCommandLook)
		} else if c.KeyCommand != "" {
			due = time.After(keyCommandAgain)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-w.changed:
			continue
		case <-due:
		}
		looked := make(chan struct{})
		go func() { // a stop does not wait for a command
			defer close(looked)
			w.turn <- struct{}{}
			defer func() { <-w.turn }()
			w.judgeKeys(Load(w.deps.Host, *w.settings.Load()))
		}()
		select {
		case <-ctx.Done():
		case <-looked:
		}
	}
}

// judgeKeys notes what the next start would meet.
func (w *Watcher) judgeKeys(given atrest.Given, err error) {
	var warning string
	switch inUse := w.deps.ActiveKey(); {
	case err != nil:
		warning = wire.Unstartable + err.Error()
	case inUse != "" && len(given.Keys) == 0:
		warning = wire.Unstartable + fmt.Sprintf("the data directory is encrypted with key %s, but no key is configured; "+
			"restore the setting, and add node.encryption.off if you want to disable encryption", inUse)
	case inUse != "" && !given.Has(inUse):
		warning = wire.Unstartable + fmt.Sprintf(`the data directory is encrypted with key %s, which %s no longer provides; restore the key, or run "bsmtpd key rotate" now`, inUse, given.From)
	case given.On() && given.Keys[0].Name() != inUse:
		warning = fmt.Sprintf(`%s lists key %s first, but it is not active yet; run "bsmtpd key rotate"`, given.From, given.Keys[0].Name())
	default:
		w.warning.Store(nil)
		return
	}
	if before := w.warning.Swap(&warning); before == nil || *before != warning {
		w.deps.Log.Warn("the at-rest encryption key needs attention", "why", warning)
	}
}

// Warnings returns the current problem with the key, if there is one.
func (w *Watcher) Warnings() []string {
	if text := w.warning.Load(); text != nil {
		return []string{*text}
	}
	return nil
}

package keysource

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// Intervals between checks that the source still provides the key in use.
const (
	keyFilePollInterval     = 15 * time.Second
	keyCommandPollInterval  = 15 * time.Minute
	keyCommandRetryInterval = time.Minute // while there is a warning
)

// Deps are the dependencies of a Watcher.
type Deps struct {
	Host      host.Host
	Reload    func() (Config, error)                       // reads the configuration that the next start would use
	ActiveKey func() string                                // returns the name of the key in use, or "" if there is none
	Apply     func(keys atrest.Keyring, rotate bool) error // switches the data directory to the keys
	OnLoad    func(keys atrest.Keyring)                    // called after each load, and after any Apply
	Log       *slog.Logger
}

// Watcher monitors the key source of a running node.
type Watcher struct {
	deps    Deps
	sem     chan struct{}          // a lock, held while the keys are loaded and used
	config  atomic.Pointer[Config] // as of the last reload
	changed chan struct{}          // signals a reload to Run
	warning atomic.Pointer[wire.Warning]
}

// NewWatcher returns a Watcher for the configuration that the node started with.
func NewWatcher(c Config, deps Deps) *Watcher {
	w := &Watcher{deps: deps, sem: make(chan struct{}, 1), changed: make(chan struct{}, 1)}
	w.config.Store(&c)
	return w
}

// Reload rereads the configuration that the next start would use, and applies its keys. rotate forces a key
// rotation.
func (w *Watcher) Reload(rotate bool) error {
	w.sem <- struct{}{}
	defer func() { <-w.sem }()
	c, err := w.deps.Reload()
	if err != nil {
		return err
	}
	w.config.Store(&c)
	select {
	case w.changed <- struct{}{}:
	default:
	}
	keyring, err := LoadDurable(w.deps.Host, c)
	defer w.updateWarning(keyring, err)
	switch {
	case err != nil:
		return err
	case rotate && keyring.DecryptOnly:
		return mail.Fail(mail.Conflict, "node.encryption.off is set; remove it first")
	case rotate && !keyring.ShouldEncrypt():
		return mail.Fail(mail.Conflict, `no key is configured: create one with "bsmtpd key new FILE" and set node.encryption.key_file`)
	}
	return w.deps.Apply(keyring, rotate)
}

// Run polls the key file or key command until ctx is done. It updates the warning, but never applies keys.
func (w *Watcher) Run(ctx context.Context) error {
	for {
		var due <-chan time.Time
		if c := w.config.Load(); c.KeyFile != "" {
			due = time.After(keyFilePollInterval)
		} else if c.KeyCommand != "" && w.warning.Load() == nil {
			due = time.After(keyCommandPollInterval)
		} else if c.KeyCommand != "" {
			due = time.After(keyCommandRetryInterval)
		}
		select {
		case <-ctx.Done():
			return nil
		case <-w.changed:
			continue
		case <-due:
		}
		done := make(chan struct{})
		go func() { // so that shutdown does not wait for the command
			defer close(done)
			w.Keys() // an error becomes the warning
		}()
		select {
		case <-ctx.Done():
		case <-done:
		}
	}
}

// Keys returns the keys that the key file or key command supplies now. It updates the warning, but applies no keys.
func (w *Watcher) Keys() (atrest.Keyring, error) {
	w.sem <- struct{}{}
	defer func() { <-w.sem }()
	keyring, err := Load(w.deps.Host, *w.config.Load())
	w.updateWarning(keyring, err)
	return keyring, err
}

// updateWarning sets or clears the warning about what would happen at the next start with the loaded keys.
func (w *Watcher) updateWarning(keyring atrest.Keyring, err error) {
	w.deps.OnLoad(keyring)
	var warning wire.Warning
	switch inUse := w.deps.ActiveKey(); {
	case err != nil:
		warning = keyMissing(err.Error())
	case inUse != "" && len(keyring.Keys) == 0:
		warning = keyMissing(fmt.Sprintf("the data directory is encrypted with key %s, but no key is configured; "+
			"restore the setting, and add node.encryption.off if you want to disable encryption", inUse))
	case inUse != "" && !keyring.Has(inUse):
		warning = keyMissing(fmt.Sprintf("the data directory is encrypted with key %s, which %s no longer provides; "+
			`restore the key, or run "bsmtpd key rotate" now`, inUse, keyring.Source))
	case keyring.ShouldEncrypt() && keyring.Keys[0].Name() != inUse:
		warning = wire.Warning{Topic: wire.TopicEncryption, Cause: wire.WarningOther}
		warning.Text = fmt.Sprintf(`%s lists key %s first, but it is not active yet; run "bsmtpd key rotate"`,
			keyring.Source, keyring.Keys[0].Name())
	default:
		w.warning.Store(nil)
		return
	}
	if prev := w.warning.Swap(&warning); prev == nil || *prev != warning {
		w.deps.Log.Warn("the at-rest encryption key needs attention", "why", warning.Text)
	}
}

// keyMissing returns the warning that a restart would fail.
func keyMissing(reason string) wire.Warning {
	detail := wire.WarningDetail{Cause: wire.WarningKeyMissing, Reason: reason}
	return wire.Warning{Topic: wire.TopicEncryption, Text: wire.RestartWarning + reason, WarningDetail: detail}
}

// Warnings returns the current problem with the key, if there is one.
func (w *Watcher) Warnings() wire.Warnings {
	if warning := w.warning.Load(); warning != nil {
		return wire.Warnings{*warning}
	}
	return nil
}

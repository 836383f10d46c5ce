package config

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"bsmtpd/host"
)

// Timing of configuration reloads.
const (
	debounceDelay = 200 * time.Millisecond // delay after a change, because editors save in several steps
	pollInterval  = time.Minute            // file system notifications can be lost
)

// Watcher reloads the configuration when it changes.
type Watcher struct {
	opts     Options
	log      *slog.Logger
	running  *Config // the configuration that the node's components use
	reloadCh chan struct{}

	mu             sync.Mutex // guards the fields below, which only Watch modifies
	needRestart    []string   // keys that need a restart
	lastError      string     // the last error, so that it is logged once
	warnings       []string   // Config.Warnings of the last valid configuration
	fileEmptied    bool       // the last reload failed because the file has become empty
	outsideSandbox bool       // the last reload failed because a path is outside the sandbox

	wasEmpty bool // running was loaded from an empty file
}

// NewWatcher returns a Watcher for the sources o, from which running was loaded.
func NewWatcher(o Options, running *Config, log *slog.Logger) *Watcher {
	w := &Watcher{opts: o, log: log, running: running, reloadCh: make(chan struct{}, 1), warnings: running.Warnings()}
	w.wasEmpty = w.isEmpty()
	return w
}

// Reload requests an immediate reload, as for SIGHUP, and returns without waiting. The result is logged even if
// nothing has changed.
func (w *Watcher) Reload() {
	select {
	case w.reloadCh <- struct{}{}:
	default: // a reload is already pending
	}
}

// Warnings describes errors in the current configuration file and changed keys that need a restart, followed by
// Config.Warnings.
func (w *Watcher) Warnings() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	var out []string
	switch {
	case w.fileEmptied:
		out = append(out, w.lastError+"; the previous settings stay in effect, but a restart would lose them")
	case w.outsideSandbox:
		out = append(out, "the new configuration was not applied, and the previous one stays in effect: "+w.lastError)
	case w.lastError != "":
		out = append(out, "the configuration is invalid; the previous one stays in effect, but a restart would fail: "+w.lastError)
	}
	if len(w.needRestart) > 0 {
		out = append(out, "changed settings that need a restart: "+strings.Join(w.needRestart, ", "))
	}
	return append(out, w.warnings...)
}

// Watch calls onChange when the configuration differs from the running one because the file or a secret file was
// changed or replaced. Calls are serialized. After Reload, onChange is called even if no key differs, because a
// file that a key names may have changed. Watch returns when ctx is canceled.
//
// The configuration passed to onChange has the new values of reloadable keys. The keys in needRestart keep their
// old values, which the node continues to use. onChange must not modify the configuration. An invalid configuration
// is logged and has no effect.
func (w *Watcher) Watch(ctx context.Context, onChange func(new *Config, changed, needRestart []string)) error {
	var changed <-chan struct{}
	if w.opts.File != "" {
		events, closer, err := w.opts.FS.Watch(filepath.Dir(w.opts.File))
		if err != nil {
			w.log.Warn("cannot watch the configuration file; checking it every minute and on SIGHUP", "file", w.opts.File, "error", err)
		} else {
			defer closer.Close()
			changed = events
		}
	}
	timer := time.NewTimer(debounceDelay) // the file may have changed since it was loaded
	defer timer.Stop()
	debouncing := false // the timer was set by a notification; later ones do not extend it
	for {
		requested := false
		select {
		case <-ctx.Done():
			return nil
		case _, ok := <-changed:
			if !ok {
				changed = nil
			}
			if !debouncing {
				debouncing = true
				timer.Reset(debounceDelay)
			}
			continue
		case <-timer.C:
		case <-w.reloadCh:
			requested = true
		}
		debouncing = false
		timer.Reset(pollInterval)
		w.reload(requested, onChange)
	}
}

// isEmpty reports whether the configuration file contains nothing but white space. A full disk or an editor in the
// middle of saving can leave such a file. Applying it would reset the filter, login and limit settings all at once.
func (w *Watcher) isEmpty() bool {
	if w.opts.File == "" {
		return false
	}
	text, err := host.ReadFile(w.opts.FS, w.opts.File, maxFileBytes)
	return err == nil && len(bytes.TrimSpace(text)) == 0
}

func (w *Watcher) reload(requested bool, onChange func(*Config, []string, []string)) {
	empty := w.isEmpty() // check before and after loading, in case the file is being written
	loaded, err := Load(w.opts)
	if err == nil {
		err = loaded.checkReloadablePaths(w.opts.FS)
	}
	empty = empty || w.isEmpty()
	if empty = err == nil && empty && !w.wasEmpty; empty {
		err = fmt.Errorf("%s is empty; restore its contents, or put {} in it to use all defaults", w.opts.File)
	}
	w.mu.Lock()
	w.fileEmptied, w.outsideSandbox = empty, errors.Is(err, host.ErrOutsideSandbox)
	w.mu.Unlock()
	if err != nil {
		if requested || err.Error() != w.lastError {
			w.setStatus(err.Error(), w.needRestart)
			msg := "configuration is invalid"
			if w.outsideSandbox {
				msg = "configuration needs a restart"
			}
			w.log.Error(msg+"; the previous one stays in effect", "file", w.opts.File, "error", err)
		}
		return
	}
	if w.lastError != "" {
		w.setStatus("", w.needRestart)
		w.log.Info("configuration is valid again", "file", w.opts.File)
	}
	w.mu.Lock()
	w.warnings = loaded.Warnings()
	w.mu.Unlock()
	w.wasEmpty = w.wasEmpty && w.isEmpty()
	next, applied, restart := mergeReloadable(w.running, loaded)
	switch {
	case len(applied) > 0:
		w.log.Info("configuration changed", "file", w.opts.File, "changed", applied)
	case requested && len(restart) == 0:
		w.log.Info("configuration reloaded with no changes", "file", w.opts.File)
	}
	restartChanged := !slices.Equal(restart, w.needRestart)
	if len(restart) > 0 && (requested || restartChanged) {
		w.log.Warn("changed settings need a restart", "file", w.opts.File, "keys", restart)
	}
	w.setStatus("", restart)
	if len(applied) > 0 {
		w.running = next
	}
	if len(applied) > 0 || restartChanged || requested {
		onChange(next, applied, restart)
	}
}

func (w *Watcher) setStatus(lastError string, needRestart []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.lastError, w.needRestart = lastError, needRestart
}

// mergeReloadable returns a copy of old with the reloadable keys taken from loaded. It also returns the paths of
// the changed keys, divided into applied keys and keys that need a restart.
func mergeReloadable(old, loaded *Config) (next *Config, applied, restart []string) {
	c := *old
	next = &c
	src, dst := reflect.ValueOf(loaded).Elem(), reflect.ValueOf(next).Elem()
	for _, sec := range configSchema().sections {
		for _, k := range sec.keys {
			a, b := dst.FieldByIndex(k.index), src.FieldByIndex(k.index)
			switch {
			case reflect.DeepEqual(a.Interface(), b.Interface()):
			case k.reloadable:
				a.Set(b)
				applied = append(applied, k.path)
			default:
				restart = append(restart, k.path)
			}
		}
	}
	return next, applied, restart
}

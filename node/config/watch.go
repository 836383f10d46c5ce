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

// How the file is watched.
const (
	debounceDelay = 200 * time.Millisecond // an editor writes in several steps: wait until it is quiet
	pollInterval  = time.Minute            // a hint of the file system can be lost
)

// Watcher reads the configuration again when it changes.
type Watcher struct {
	opts     Options
	log      *slog.Logger
	running  *Config // what the parts of the node work with
	reloadCh chan struct{}

	mu             sync.Mutex // guards the rest, which Watch alone changes
	needRestart    []string   // keys that need a restart
	lastError      string     // the last error, so that it is logged once
	warnings       []string   // Config.Warnings of what was read last
	fileEmptied    bool       // failed, because nothing stands in the file any more
	outsideSandbox bool       // failed, because it names a file that the node is confined from

	wasEmpty bool // the file that running came from
}

// NewWatcher watches what running was loaded from.
func NewWatcher(o Options, running *Config, log *slog.Logger) *Watcher {
	w := &Watcher{opts: o, log: log, running: running, reloadCh: make(chan struct{}, 1), warnings: running.Warnings()}
	w.wasEmpty = w.isEmpty()
	return w
}

// Reload reads the configuration now, and says in the log what came of it even
// when nothing has changed: for SIGHUP. It does not wait.
func (w *Watcher) Reload() {
	select {
	case w.reloadCh <- struct{}{}:
	default: // one is already on its way
	}
}

// Warnings are what the next start would meet: mistakes in the configuration as it
// stands now, or keys whose new value waits for it; and those of Config.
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

// Watch calls onChange, one call at a time, when keys have another value than
// the running configuration: the file changed, was replaced, or a secret file
// did. Reload has it called in any case, for a file that a key names may have
// changed. It returns when ctx ends.
//
// The new configuration holds the new values of the changed keys that can be
// taken live; what stands in needRestart still has its old value there, since
// that is what the node goes on with. onChange may not change it. A
// configuration with mistakes is logged and changes nothing.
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
	debouncing := false // the timer runs for the sake of a hint; later hints do not put it off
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

// isEmpty reports whether nothing at all stands in the file. A full disk, or an editor in the middle
// of its work, leaves such a file, and a server that took it over would lose its filter, its
// customers' logins and its limits at once.
func (w *Watcher) isEmpty() bool {
	if w.opts.File == "" {
		return false
	}
	text, err := host.ReadFile(w.opts.FS, w.opts.File, maxFileBytes)
	return err == nil && len(bytes.TrimSpace(text)) == 0
}

func (w *Watcher) reload(requested bool, onChange func(*Config, []string, []string)) {
	empty := w.isEmpty() // before and after: somebody may be writing it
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

// mergeReloadable is old with the live keys of fresh, and the paths of the keys that
// differ: taken over, and left.
func mergeReloadable(old, loaded *Config) (next *Config, applied, restart []string) {
	c := *old
	next = &c
	src, dst := reflect.ValueOf(loaded).Elem(), reflect.ValueOf(next).Elem()
	for _, sec := range configSchema.sections {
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

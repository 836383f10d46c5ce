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
	settle = 200 * time.Millisecond // an editor writes in several steps: wait until it is quiet
	look   = time.Minute            // a hint of the file system can be lost
)

// Watcher reads the configuration again when it changes.
type Watcher struct {
	o       Options
	log     *slog.Logger
	running *Config // what the parts of the node work with
	poke    chan struct{}

	mu      sync.Mutex // guards the rest, which Watch alone changes
	pending []string   // keys that need a restart
	failed  string     // the last error, so that it is logged once
	advice  []string   // Config.Warnings of what was read last
	emptied bool       // failed, because nothing stands in the file any more
	outside bool       // failed, because it names a file that the node is confined from

	wasEmpty bool // the file that running came from
}

// NewWatcher watches what running was loaded from.
func NewWatcher(o Options, running *Config, log *slog.Logger) *Watcher {
	w := &Watcher{o: o, log: log, running: running, poke: make(chan struct{}, 1), advice: running.Warnings()}
	w.wasEmpty = w.isEmpty()
	return w
}

// Reload reads the configuration now, and says in the log what came of it even
// when nothing has changed: for SIGHUP. It does not wait.
func (w *Watcher) Reload() {
	select {
	case w.poke <- struct{}{}:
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
	case w.emptied:
		out = append(out, w.failed+"; the previous settings stay in effect, but a restart would lose them")
	case w.outside:
		out = append(out, "the new configuration was not applied, and the previous one stays in effect: "+w.failed)
	case w.failed != "":
		out = append(out, "the configuration is invalid; the previous one stays in effect, but a restart would fail: "+w.failed)
	}
	if len(w.pending) > 0 {
		out = append(out, "changed settings that need a restart: "+strings.Join(w.pending, ", "))
	}
	return append(out, w.advice...)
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
	if w.o.File != "" {
		hint, stop, err := w.o.FS.Watch(filepath.Dir(w.o.File))
		if err != nil {
			w.log.Warn("cannot watch the configuration file; checking it every minute and on SIGHUP", "file", w.o.File, "error", err)
		} else {
			defer stop.Close()
			changed = hint
		}
	}
	timer := time.NewTimer(settle) // the file may have changed since it was loaded
	defer timer.Stop()
	settling := false // the timer runs for the sake of a hint; later hints do not put it off
	for {
		asked := false
		select {
		case <-ctx.Done():
			return nil
		case _, ok := <-changed:
			if !ok {
				changed = nil
			}
			if !settling {
				settling = true
				timer.Reset(settle)
			}
			continue
		case <-timer.C:
		case <-w.poke:
			asked = true
		}
		settling = false
		timer.Reset(look)
		w.again(asked, onChange)
	}
}

// isEmpty reports whether nothing at all stands in the file. A full disk, or an editor in the middle
// of its work, leaves such a file, and a server that took it over would lose its filter, its
// customers' logins and its limits at once.
func (w *Watcher) isEmpty() bool {
	if w.o.File == "" {
		return false
	}
	text, err := host.ReadFile(w.o.FS, w.o.File, maxFile)
	return err == nil && len(bytes.TrimSpace(text)) == 0
}

func (w *Watcher) again(asked bool, onChange func(*Config, []string, []string)) {
	empty := w.isEmpty() // before and after: somebody may be writing it
	fresh, err := Load(w.o)
	if err == nil {
		err = fresh.outside(w.o.FS)
	}
	empty = empty || w.isEmpty()
	if empty = err == nil && empty && !w.wasEmpty; empty {
		err = fmt.Errorf("%s is empty; restore its contents, or put {} in it to use all defaults", w.o.File)
	}
	w.mu.Lock()
	w.emptied, w.outside = empty, errors.Is(err, host.ErrOutsideSandbox)
	w.mu.Unlock()
	if err != nil {
		if asked || err.Error() != w.failed {
			w.note(err.Error(), w.pending)
			what := "configuration is invalid"
			if w.outside {
				what = "configuration needs a restart"
			}
			w.log.Error(what+"; the previous one stays in effect", "file", w.o.File, "error", err)
		}
		return
	}
	if w.failed != "" {
		w.note("", w.pending)
		w.log.Info("configuration is valid again", "file", w.o.File)
	}
	w.mu.Lock()
	w.advice = fresh.Warnings()
	w.mu.Unlock()
	w.wasEmpty = w.wasEmpty && w.isEmpty()
	next, live, restart := merge(w.running, fresh)
	switch {
	case len(live) > 0:
		w.log.Info("configuration changed", "file", w.o.File, "changed", live)
	case asked && len(restart) == 0:
		w.log.Info("configuration reloaded with no changes", "file", w.o.File)
	}
	news := !slices.Equal(restart, w.pending)
	if len(restart) > 0 && (asked || news) {
		w.log.Warn("changed settings need a restart", "file", w.o.File, "keys", restart)
	}
	w.note("", restart)
	if len(live) > 0 {
		w.running = next
	}
	if len(live) > 0 || news || asked {
		onChange(next, live, restart)
	}
}

func (w *Watcher) note(failed string, pending []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.failed, w.pending = failed, pending
}

// merge is old with the live keys of fresh, and the paths of the keys that
// differ: taken over, and left.
func merge(old, fresh *Config) (next *Config, live, restart []string) {
	c := *old
	next = &c
	from, to := reflect.ValueOf(fresh).Elem(), reflect.ValueOf(next).Elem()
	for _, sec := range configSchema.sections {
		for _, k := range sec.keys {
			a, b := to.FieldByIndex(k.index), from.FieldByIndex(k.index)
			switch {
			case reflect.DeepEqual(a.Interface(), b.Interface()):
			case k.reload:
				a.Set(b)
				live = append(live, k.path)
			default:
				restart = append(restart, k.path)
			}
		}
	}
	return next, live, restart
}

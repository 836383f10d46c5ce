package config

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/host"
)

// unwatchableFS does not support change notifications.
type unwatchableFS struct{ memFS }

func (unwatchableFS) Watch(string) (<-chan struct{}, io.Closer, error) {
	return nil, nil, fmt.Errorf("not supported")
}

// notifyFS lets a test send directory change notifications.
type notifyFS struct {
	memFS
	events chan struct{}
}

func (f notifyFS) Watch(string) (<-chan struct{}, io.Closer, error) {
	return f.events, io.NopCloser(nil), nil
}

// watchFixture is a running Watcher with its log and the changes that it reported.
type watchFixture struct {
	t       *testing.T
	fs      notifyFS
	watcher *Watcher
	log     bytes.Buffer
	changes []string
	last    *Config
}

func watchFile(t *testing.T, text string) *watchFixture {
	w := &watchFixture{t: t, fs: notifyFS{fsWithFile(t, "c.yaml", text).(unwatchableFS).memFS, make(chan struct{}, 1)}}
	o := Options{FS: w.fs, File: "c.yaml"}
	running, err := Load(o)
	if err != nil {
		t.Fatal(err)
	}
	w.watcher = NewWatcher(o, running, slog.New(slog.NewTextHandler(&w.log, nil)))
	ctx, stop := context.WithCancel(t.Context())
	done := make(chan error)
	go func() {
		done <- w.watcher.Watch(ctx, func(c *Config, changed, restart []string) {
			w.last = c
			w.changes = append(w.changes, fmt.Sprint(changed, restart))
		})
	}()
	t.Cleanup(func() { stop(); <-done })
	synctest.Wait()
	return w
}

func (w *watchFixture) write(text string) {
	w.t.Helper()
	if err := host.WriteFile(w.fs, "c.yaml", []byte(text)); err != nil {
		w.t.Fatal(err)
	}
}

func (w *watchFixture) notify() { w.fs.events <- struct{}{} }

func (w *watchFixture) waitDebounce() { time.Sleep(2 * debounceDelay) }

func (w *watchFixture) expect(want ...string) {
	w.t.Helper()
	synctest.Wait()
	if fmt.Sprint(w.changes) != fmt.Sprint(want) {
		w.t.Errorf("changes = %q, want %q\nlog:\n%s", w.changes, want, w.log.String())
	}
	w.changes = nil
}

func TestAChangedFileTakesEffect(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := watchFile(t, "spool: {retry_interval: 20m}\n")
		w.write("spool: {retry_interval: 10m}\nnode: {name: other}\n")
		w.notify()
		w.waitDebounce()
		w.expect("[spool.retry_interval] [node.name]")
		if w.last.Spool.Retry != 10*time.Minute || w.last.Node.Name != "node1" {
			t.Errorf("retry %v, name %s: want the new one of what is live, the old one of the rest", w.last.Spool.Retry, w.last.Node.Name)
		}
		w.write("spool: {retry_interval: 10m}\nnode: {name: node1}\n")
		w.notify()
		w.waitDebounce()
		w.expect("[] []") // a restart is no longer needed
	})
}

func TestABadFileChangesNothingAndIsReportedOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := watchFile(t, "spool: {retry_interval: 20m}\n")
		w.write("spool: {retry_interval: soon}\n")
		for range 3 {
			w.notify()
			w.waitDebounce()
		}
		w.expect()
		if n := strings.Count(w.log.String(), "c.yaml:1: spool.retry_interval"); n != 1 {
			t.Errorf("logged %d times:\n%s", n, w.log.String())
		}
		if got := w.watcher.Warnings(); len(got) == 0 || !strings.Contains(got[0], "a restart would fail: c.yaml:1: spool.retry_interval") {
			t.Errorf("warnings = %q", got)
		}
		w.write("spool: {retry_interval: 5m}\n")
		w.notify()
		w.waitDebounce()
		w.expect("[spool.retry_interval] []")
	})
}

// Saving the file on a full disk can leave it empty. That must not reset the settings.
func TestAnEmptiedFileTakesNoSettingAway(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := watchFile(t, "spool: {retry_interval: 10m}\n")
		w.write("\n")
		w.notify()
		w.waitDebounce()
		w.expect()
		if got := w.watcher.Warnings(); len(got) == 0 || !strings.Contains(got[0], "c.yaml is empty") || !strings.Contains(got[0], "a restart would lose them") {
			t.Errorf("warnings = %q", got)
		}
		w.write("{}\n") // an explicit request for the defaults
		w.notify()
		w.waitDebounce()
		w.expect("[spool.retry_interval] []")
		if got := w.watcher.Warnings(); strings.Contains(strings.Join(got, " "), "is empty") {
			t.Errorf("the warning is still reported: %q", got)
		}
	})
}

func TestPollingDetectsMissedFileEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := watchFile(t, "")
		w.waitDebounce()
		w.write("quota: {default: 30MiB}\n")
		time.Sleep(pollInterval + time.Second)
		w.expect("[quota.default] []")
	})
}

func TestBusyDirectoryDoesNotDelayReload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := watchFile(t, "")
		w.write("quota: {default: 30MiB}\n")
		for range 10 {
			w.notify()
			time.Sleep(debounceDelay / 4)
		}
		w.expect("[quota.default] []")
	})
}

func TestReloadOnRequestAlwaysAnswers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := watchFile(t, "")
		w.watcher.Reload()
		synctest.Wait()
		w.expect("[] []") // a file that a key names, such as the token file, may have changed
		if !strings.Contains(w.log.String(), "with no changes") {
			t.Errorf("log: %s", w.log.String())
		}
	})
}

func TestAChangeBeforeTheWatchBeganIsSeen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := watchFile(t, "smtpd: {max_message: 1MB}\n")
		w.write("smtpd: {max_message: 2MB}\n") // without a notification
		w.waitDebounce()
		w.expect("[smtpd.max_message] []")
	})
}

func TestAWarningEndsWithItsCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := watchFile(t, "node: {name: node1}\n")
		if got := w.watcher.Warnings(); len(got) != 1 || !strings.Contains(got[0], "testing123") {
			t.Errorf("warnings are %q", got)
		}
		w.write("login: {radius: {clients: [{network: 127.0.0.1, secret: a1b2}]}}\n")
		w.notify()
		w.waitDebounce()
		w.expect("[login.radius.clients] []")
		if got := w.watcher.Warnings(); len(got) != 0 {
			t.Errorf("warnings are still %q", got)
		}
	})
}

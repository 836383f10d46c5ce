package radius

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/account/directory"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/server/loginevents"
	"bsmtpd/test/harness"
)

// patient is how often radclient asks where an answer is expected: for longer than a busy
// machine takes, and less long than FreeRADIUS waits for a server that it hands packets to.
const patient = 7

// office is the directory of a provider with the customer jansen, and the RADIUS
// server before it.
type office struct {
	t       *testing.T
	address string // host:port
	port    string

	mu     sync.Mutex // guards the rows and what is below
	store  *kv.Store
	told   []string // "start jansen", with " again" for a duplicate
	closed bool     // nothing is committed
}

func (o *office) Login(_ context.Context, e directory.Event) (directory.EventResult, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.closed {
		return directory.EventResult{}, mail.Fail(mail.Unavailable, "the office is closed")
	}
	tx := o.store.Begin()
	seen, err := e.Apply(tx, mail.At(time.Now()), 0)
	if err != nil {
		tx.Discard()
		return seen, err
	}
	kinds := [...]string{"", "start", "stop", "interim", "on", "off"}
	s := strings.TrimSpace(kinds[e.Kind] + " " + string(e.Login))
	if seen.Duplicate {
		s += " again"
	}
	o.told = append(o.told, s)
	return seen, tx.Commit()
}

func (o *office) close(closed bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.closed = closed
}

func (o *office) presence() directory.Presence {
	o.t.Helper()
	p, err := directory.Reader{R: o.store}.Presence("jansen", mail.At(time.Now()), 0)
	if err != nil {
		o.t.Fatal(err)
	}
	return p
}

// open starts the office on a port of its own.
func open(t *testing.T) *office {
	t.Helper()
	store, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	o := &office{t: t, store: store}
	tx := store.Begin()
	put := directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: "jansen"}}}, By: "test"}
	if puts, err := put.Apply(tx, 1); err != nil || puts[0].Err() != nil {
		t.Fatal(puts, err)
	}
	if err := tx.Commit(); err != nil {
		t.Fatal(err)
	}
	cfg := loginevents.Config{StripRealm: true,
		Radius: loginevents.Radius{Listen: "127.0.0.1:0", Workers: 4, QueueSize: 100, Timeout: 5 * time.Second},
		Files:  loginevents.Files{RescanInterval: time.Second}}
	s := loginevents.New(cfg, host.System(), t.TempDir(), o, slog.New(slog.NewTextHandler(t.Output(), nil)), metric.New())
	if err := s.Listen(); err != nil {
		t.Fatal(err)
	}
	o.address = s.Addrs()[0].String()
	_, o.port, _ = net.SplitHostPort(o.address)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return o
}

// record is one accounting packet of session s1 at nas1.
func record(status, more string) string {
	s := "Acct-Status-Type=" + status + ",NAS-Identifier=nas1"
	if !strings.HasPrefix(status, "Accounting") {
		s += ",User-Name=jansen@example.net,Acct-Session-Id=s1,Framed-IP-Address=192.0.2.10"
	}
	return s + more
}

// until waits for the events that were told to be these, in any order where the
// way over the disk may repeat what came directly.
func (o *office) until(want ...string) {
	o.t.Helper()
	o.wait(func(told []string) bool { return strings.Join(told, ",") == strings.Join(want, ",") },
		"want "+strings.Join(want, ", "))
}

func (o *office) wait(good func(told []string) bool, what string) {
	o.t.Helper()
	harness.Retry(o.t, "the events have arrived", func() error {
		o.mu.Lock()
		defer o.mu.Unlock()
		if !good(o.told) {
			return fmt.Errorf("got %q; %s", o.told, what)
		}
		return nil
	})
}

// freeRADIUS is a running server for the access servers.
type freeRADIUS struct{ address string }

// install makes a FreeRADIUS of Debian's configuration with the files of
// deploy/freeradius, in the manner of its README, and starts it. policy is the
// line for the accounting section; edits are replacements in the files of deploy/freeradius.
func install(t *testing.T, policy string, files []string, edits map[string]string) *freeRADIUS {
	t.Helper()
	harness.Need(t, "freeradius", "freeradius")
	if _, err := os.ReadDir("/etc/freeradius/3.0"); err != nil {
		t.Skipf("Debian's configuration cannot be copied (is the test root?): %v", err)
	}
	address := harness.FreeAddr(t, "127.0.0.1")
	etc, err := harness.FreeRADIUS{SourceDir: "../../deploy/freeradius", Files: files, Edits: edits, Policy: policy, Listen: address}.Write(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	harness.StartFreeRADIUS(t, etc)
	return &freeRADIUS{address}
}

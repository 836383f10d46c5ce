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

// maxAttempts is how many times radclient sends a request that should get a response. The total time is long enough
// for a busy machine, but shorter than the time FreeRADIUS waits for a server to which it proxies.
const maxAttempts = 7

// fixture is bsmtpd's RADIUS accounting server, backed by an account directory with the customer jansen.
type fixture struct {
	t       *testing.T
	address string // host:port
	port    string

	mu          sync.Mutex // guards the fields below, including writes to store
	store       *kv.Store
	events      []string // "start jansen", with " again" for a duplicate
	unavailable bool     // makes every commit fail
}

func (fx *fixture) Login(_ context.Context, e directory.Event) (directory.EventResult, error) {
	fx.mu.Lock()
	defer fx.mu.Unlock()
	if fx.unavailable {
		return directory.EventResult{}, mail.Fail(mail.Unavailable, "the office is closed")
	}
	tx := fx.store.Begin()
	result, err := e.Apply(tx, mail.At(time.Now()), 0)
	if err != nil {
		tx.Discard()
		return result, err
	}
	kinds := [...]string{"", "start", "stop", "interim", "on", "off"}
	s := strings.TrimSpace(kinds[e.Kind] + " " + string(e.Login))
	if result.Duplicate {
		s += " again"
	}
	fx.events = append(fx.events, s)
	return result, tx.Commit()
}

func (fx *fixture) setUnavailable(unavailable bool) {
	fx.mu.Lock()
	defer fx.mu.Unlock()
	fx.unavailable = unavailable
}

func (fx *fixture) presence() directory.Presence {
	fx.t.Helper()
	p, err := directory.Reader{R: fx.store}.Presence("jansen", mail.At(time.Now()), 0)
	if err != nil {
		fx.t.Fatal(err)
	}
	return p
}

// newFixture starts a fixture on a free port.
func newFixture(t *testing.T) *fixture {
	t.Helper()
	store, err := kv.Open("db", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { store.Close() })
	fx := &fixture{t: t, store: store}
	tx := store.Begin()
	put := directory.PutAccounts{Items: []directory.PutAccount{{Account: directory.Account{Login: "jansen"}}}, By: "test"}
	if results, err := put.Apply(tx, 1); err != nil || results[0].Err() != nil {
		t.Fatal(results, err)
	}
	if err := tx.Commit(); err != nil {
		t.Fatal(err)
	}
	cfg := loginevents.Config{StripRealm: true,
		Radius: loginevents.Radius{Listen: "127.0.0.1:0", Workers: 4, QueueSize: 100, Timeout: 5 * time.Second},
		Files:  loginevents.Files{RescanInterval: time.Second}}
	s := loginevents.New(cfg, host.System(), t.TempDir(), fx, slog.New(slog.NewTextHandler(t.Output(), nil)), metric.New())
	if err := s.Listen(); err != nil {
		t.Fatal(err)
	}
	fx.address = s.Addrs()[0].String()
	_, fx.port, _ = net.SplitHostPort(fx.address)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- s.Run(ctx) }()
	t.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	})
	return fx
}

// accountingRequest returns the radclient input for an accounting request about session s1 on nas1.
func accountingRequest(status, extra string) string {
	s := "Acct-Status-Type=" + status + ",NAS-Identifier=nas1"
	if !strings.HasPrefix(status, "Accounting") {
		s += ",User-Name=jansen@example.net,Acct-Session-Id=s1,Framed-IP-Address=192.0.2.10"
	}
	return s + extra
}

// waitForEvents waits until exactly the given events have been recorded, in that order. An event that arrived
// directly may be repeated when FreeRADIUS replays its detail file.
func (fx *fixture) waitForEvents(want ...string) {
	fx.t.Helper()
	fx.waitUntil(func(events []string) bool { return strings.Join(events, ",") == strings.Join(want, ",") },
		"want "+strings.Join(want, ", "))
}

func (fx *fixture) waitUntil(cond func(events []string) bool, what string) {
	fx.t.Helper()
	harness.Retry(fx.t, "the events have arrived", func() error {
		fx.mu.Lock()
		defer fx.mu.Unlock()
		if !cond(fx.events) {
			return fmt.Errorf("got %q; %s", fx.events, what)
		}
		return nil
	})
}

// freeRADIUS is a running FreeRADIUS server, to which access servers send accounting requests.
type freeRADIUS struct{ address string }

// startFreeRADIUS starts FreeRADIUS with Debian's configuration plus the given files from deploy/freeradius, set up
// as doc/howto/radius.md describes. policy is the line for the accounting section, and edits are text replacements
// for those files.
func startFreeRADIUS(t *testing.T, policy string, files []string, edits map[string]string) *freeRADIUS {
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

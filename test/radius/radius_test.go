package radius

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"

	"bsmtpd/test/harness"
	"bsmtpd/test/tier"
)

const secret = "testing123"

func TestRadclientReportsSessionLifecycle(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	fx := newFixture(t)
	for _, r := range []string{
		accountingRequest("Start", ""), accountingRequest("Start", ""), accountingRequest("Interim-Update", ""),
		accountingRequest("Stop", ""), accountingRequest("Start", ",Acct-Delay-Time=9"),
	} {
		if !harness.Radclient(t, maxAttempts, fx.address, secret, r) {
			t.Fatalf("no answer to %s", r)
		}
	}
	fx.waitForEvents("start jansen", "start jansen again", "interim jansen", "stop jansen", "start jansen again")
	if p := fx.presence(); p.Online || len(p.Sessions) != 1 || p.Sessions[0].Address.String() != "192.0.2.10" {
		t.Errorf("presence %+v", p)
	}
}

func TestRadclientRestartsAnAccessServer(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	fx := newFixture(t)
	for _, r := range []string{accountingRequest("Start", ""), accountingRequest("Accounting-Off", ""), accountingRequest("Accounting-On", ""), accountingRequest("Start", "")} {
		if !harness.Radclient(t, maxAttempts, fx.address, secret, r) {
			t.Fatalf("no answer to %s", r)
		}
	}
	fx.waitForEvents("start jansen", "off", "on", "start jansen")
	if p := fx.presence(); !p.Online || p.DuplicateLogins != 0 {
		t.Errorf("presence %+v", p)
	}
}

func TestNoResponseToWrongSecretOrFailedCommit(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	fx := newFixture(t)
	if harness.Radclient(t, 1, fx.address, "guess", accountingRequest("Start", "")) {
		t.Error("a wrong secret was answered")
	}
	fx.setUnavailable(true)
	if harness.Radclient(t, 1, fx.address, secret, accountingRequest("Start", "")) {
		t.Error("answered without a commit")
	}
	fx.setUnavailable(false)
	if !harness.Radclient(t, maxAttempts, fx.address, secret, accountingRequest("Start", "")) {
		t.Error("no answer")
	}
	fx.waitForEvents("start jansen")
}

var streamFiles = []string{"mods-available/bsmtpd_detail", "sites-available/bsmtpd-stream", "policy.d/bsmtpd"}

func TestFreeRADIUSStreamsAtOnceAndLosesNothing(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	fx := newFixture(t)
	f := startFreeRADIUS(t, "bsmtpd_stream", streamFiles, map[string]string{"port = 18130": "port = " + fx.port, "CHANGE-ME": secret, "retry_interval = 5": "retry_interval = 1"})
	if !harness.Radclient(t, maxAttempts, f.address, secret, accountingRequest("Start", "")) {
		t.Fatal("FreeRADIUS does not answer")
	}
	fx.waitForEvents("start jansen", "start jansen again") // the second is replayed from the detail file

	// Events sent while commits fail are replayed later from the detail file.
	fx.setUnavailable(true)
	for _, r := range []string{accountingRequest("Stop", ""), accountingRequest("Accounting-Off", "")} {
		if !harness.Radclient(t, maxAttempts, f.address, secret, r) {
			t.Fatalf("an access server waits for bsmtpd: %s", r)
		}
	}
	fx.setUnavailable(false)
	fx.waitUntil(func(events []string) bool {
		return slices.Contains(events, "stop jansen") && slices.Contains(events, "off")
	},
		"want stop and off as well")
	if p := fx.presence(); p.Online {
		t.Errorf("presence %+v", p)
	}
}

func TestFreeRADIUSCallsHook(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	hook, f := startHook(t)
	for _, r := range []string{accountingRequest("Start", ""), accountingRequest("Interim-Update", ""), accountingRequest("Stop", ""), accountingRequest("Accounting-On", "")} {
		if !harness.Radclient(t, maxAttempts, f.address, secret, r) {
			t.Fatalf("FreeRADIUS does not answer %s", r)
		}
	}
	sessionEvents := []string{"start jansen 192.0.2.10 nas1 s1", "interim jansen 192.0.2.10 nas1 s1", "stop jansen 192.0.2.10 nas1 s1"}
	hook.waitForEvents(t, sessionEvents...)
	hook.setStatus(http.StatusServiceUnavailable)
	if !harness.Radclient(t, maxAttempts, f.address, secret, "Acct-Status-Type=Start,User-Name=jan\"sen,NAS-Identifier=nas1") {
		t.Fatal("an access server waits for bsmtpd")
	}
	hook.setStatus(http.StatusOK)
	hook.waitForEvents(t, append(sessionEvents, `start jan"sen  nas1 `)...)
}

// FreeRADIUS retries a failed event indefinitely and holds up all later ones, so an invalid login must not count as
// failed.
func TestInvalidLoginDoesNotBlockOthers(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	hook, f := startHook(t)
	sendStart := func(name string) {
		t.Helper()
		if !harness.Radclient(t, maxAttempts, f.address, secret, `Acct-Status-Type=Start,User-Name="`+name+`",NAS-Identifier=nas1`) {
			t.Fatal("an access server waits for bsmtpd")
		}
	}
	sendStart("jan jansen")
	hook.waitForEvents(t, "impossible jan jansen") // sent directly, and not replayed from the detail file
	hook.setStatus(http.StatusUnauthorized)        // retried, because the operator can fix the token
	for _, name := range []string{"jan jansen", `EXAMPLE\\pietersen`, "klaas@example.net"} {
		sendStart(name)
	}
	hook.setStatus(http.StatusOK)
	hook.waitForEvents(t, "impossible jan jansen", "impossible jan jansen", "start pietersen  nas1 ", "start klaas  nas1 ")
}

// startHook starts a fakeHook and a FreeRADIUS server that is configured to call it.
func startHook(t *testing.T) (*fakeHook, *freeRADIUS) {
	t.Helper()
	if _, err := os.Stat("/usr/lib/freeradius/rlm_rest.so"); err != nil {
		t.Skip("rlm_rest is not installed: apt-get install freeradius-rest")
	}
	h := &fakeHook{status: http.StatusOK}
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return h, startFreeRADIUS(t, "bsmtpd_hook",
		[]string{"mods-available/bsmtpd_detail", "mods-available/bsmtpd_rest", "sites-available/bsmtpd-hook", "policy.d/bsmtpd"},
		map[string]string{"http://127.0.0.1:8025": s.URL, "CHANGE-ME": "token-of-the-test", "retry_interval = 5": "retry_interval = 1"})
}

// fakeHook imitates the login endpoint of bsmtpd's HTTP API.
type fakeHook struct {
	mu     sync.Mutex
	events []string
	status int // HTTP status to return; with 200, respond as bsmtpd would
}

func (h *fakeHook) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h.mu.Lock()
	defer h.mu.Unlock()
	body, _ := io.ReadAll(r.Body)
	var e struct{ Login, Address, Event, NAS, Session string }
	err := json.Unmarshal(body, &e)
	switch {
	case h.status != http.StatusOK:
		w.WriteHeader(h.status)
	case strings.ContainsAny(e.Login, ` \@`):
		h.events = append(h.events, "impossible "+e.Login)
		w.WriteHeader(http.StatusUnprocessableEntity)
	case r.Method != "POST" || r.URL.Path != "/api/v1/logins" || r.Header.Get("Authorization") != "Bearer token-of-the-test" ||
		r.Header.Get("Content-Type") != "application/json" || err != nil:
		h.events = append(h.events, "wrong: "+r.Method+" "+r.URL.Path+" "+r.Header.Get("Content-Type")+" "+string(body))
		w.WriteHeader(http.StatusBadRequest)
	default:
		h.events = append(h.events, strings.Join([]string{e.Event, e.Login, e.Address, e.NAS, e.Session}, " "))
		w.Header().Set("Content-Type", "application/json")
		io.WriteString(w, `{"login":"jansen","online":true}`)
	}
}

func (h *fakeHook) setStatus(status int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.status = status
}

func (h *fakeHook) waitForEvents(t *testing.T, want ...string) {
	t.Helper()
	harness.Retry(t, "the hook has received the events", func() error {
		h.mu.Lock()
		defer h.mu.Unlock()
		if !slices.Equal(h.events, want) {
			return fmt.Errorf("got %q, want %q", h.events, want)
		}
		return nil
	})
}

// A packet without Acct-Status-Type must not block later packets in the detail file.
func TestPacketWithoutStatusDoesNotBlockOthers(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	fx := newFixture(t)
	f := startFreeRADIUS(t, "bsmtpd_stream", streamFiles, map[string]string{"port = 18130": "port = " + fx.port, "CHANGE-ME": secret, "retry_interval = 5": "retry_interval = 1"})
	harness.Radclient(t, 1, f.address, secret, "NAS-Identifier=nas1,User-Name=jansen,Acct-Session-Id=s0")
	if !harness.Radclient(t, maxAttempts, f.address, secret, accountingRequest("Start", "")) {
		t.Fatal("FreeRADIUS does not answer")
	}
	fx.waitForEvents("start jansen", "start jansen again")
}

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

func TestRadclientTellsALifeOfASession(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	o := open(t)
	for _, r := range []string{
		record("Start", ""), record("Start", ""), record("Interim-Update", ""),
		record("Stop", ""), record("Start", ",Acct-Delay-Time=9"),
	} {
		if !harness.Radclient(t, patient, o.address, secret, r) {
			t.Fatalf("no answer to %s", r)
		}
	}
	o.until("start jansen", "start jansen again", "interim jansen", "stop jansen", "start jansen again")
	if p := o.presence(); p.Online || len(p.Sessions) != 1 || p.Sessions[0].Address.String() != "192.0.2.10" {
		t.Errorf("presence %+v", p)
	}
}

func TestRadclientRestartsAnAccessServer(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	o := open(t)
	for _, r := range []string{record("Start", ""), record("Accounting-Off", ""), record("Accounting-On", ""), record("Start", "")} {
		if !harness.Radclient(t, patient, o.address, secret, r) {
			t.Fatalf("no answer to %s", r)
		}
	}
	o.until("start jansen", "off", "on", "start jansen")
	if p := o.presence(); !p.Online || p.DuplicateLogins != 0 {
		t.Errorf("presence %+v", p)
	}
}

func TestAWrongSecretAndAClosedOfficeHaveNoAnswer(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	o := open(t)
	if harness.Radclient(t, 1, o.address, "guess", record("Start", "")) {
		t.Error("a wrong secret was answered")
	}
	o.close(true)
	if harness.Radclient(t, 1, o.address, secret, record("Start", "")) {
		t.Error("answered without a commit")
	}
	o.close(false)
	if !harness.Radclient(t, patient, o.address, secret, record("Start", "")) {
		t.Error("no answer")
	}
	o.until("start jansen")
}

var streamFiles = []string{"mods-available/bsmtpd_detail", "sites-available/bsmtpd-stream", "policy.d/bsmtpd"}

func TestFreeRADIUSStreamsAtOnceAndLosesNothing(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	o := open(t)
	f := install(t, "bsmtpd_stream", streamFiles, map[string]string{"port = 18130": "port = " + o.port, "CHANGE-ME": secret, "retry_interval = 5": "retry_interval = 1"})
	if !harness.Radclient(t, patient, f.address, secret, record("Start", "")) {
		t.Fatal("FreeRADIUS does not answer")
	}
	o.until("start jansen", "start jansen again") // the second is the copy from the disk

	// What is sent while nothing can be committed arrives from the disk.
	o.close(true)
	for _, r := range []string{record("Stop", ""), record("Accounting-Off", "")} {
		if !harness.Radclient(t, patient, f.address, secret, r) {
			t.Fatalf("an access server waits for bsmtpd: %s", r)
		}
	}
	o.close(false)
	o.wait(func(told []string) bool { return slices.Contains(told, "stop jansen") && slices.Contains(told, "off") },
		"want stop and off as well")
	if p := o.presence(); p.Online {
		t.Errorf("presence %+v", p)
	}
}

func TestFreeRADIUSTellsTheHook(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	hook, f := installHook(t)
	for _, r := range []string{record("Start", ""), record("Interim-Update", ""), record("Stop", ""), record("Accounting-On", "")} {
		if !harness.Radclient(t, patient, f.address, secret, r) {
			t.Fatalf("FreeRADIUS does not answer %s", r)
		}
	}
	life := []string{"start jansen 192.0.2.10 nas1 s1", "interim jansen 192.0.2.10 nas1 s1", "stop jansen 192.0.2.10 nas1 s1"}
	hook.until(t, life...)
	hook.answers(http.StatusServiceUnavailable)
	if !harness.Radclient(t, patient, f.address, secret, "Acct-Status-Type=Start,User-Name=jan\"sen,NAS-Identifier=nas1") {
		t.Fatal("an access server waits for bsmtpd")
	}
	hook.answers(http.StatusOK)
	hook.until(t, append(life, `start jan"sen  nas1 `)...)
}

// FreeRADIUS sends what was not taken again and again, and all others wait behind it.
func TestAnImpossibleLoginHoldsUpNobody(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	hook, f := installHook(t)
	tell := func(name string) {
		t.Helper()
		if !harness.Radclient(t, patient, f.address, secret, `Acct-Status-Type=Start,User-Name="`+name+`",NAS-Identifier=nas1`) {
			t.Fatal("an access server waits for bsmtpd")
		}
	}
	tell("jan jansen")
	hook.until(t, "impossible jan jansen") // at once, and not from the disk as well
	hook.answers(http.StatusUnauthorized)  // somebody will mend the token
	for _, name := range []string{"jan jansen", `EXAMPLE\\pietersen`, "klaas@example.net"} {
		tell(name)
	}
	hook.answers(http.StatusOK)
	hook.until(t, "impossible jan jansen", "impossible jan jansen", "start pietersen  nas1 ", "start klaas  nas1 ")
}

// installHook starts FreeRADIUS with the files for the HTTP hook, and the hook.
func installHook(t *testing.T) (*hook, *freeRADIUS) {
	t.Helper()
	if _, err := os.Stat("/usr/lib/freeradius/rlm_rest.so"); err != nil {
		t.Skip("rlm_rest is not installed: apt-get install freeradius-rest")
	}
	h := &hook{status: http.StatusOK}
	s := httptest.NewServer(h)
	t.Cleanup(s.Close)
	return h, install(t, "bsmtpd_hook",
		[]string{"mods-available/bsmtpd_detail", "mods-available/bsmtpd_rest", "sites-available/bsmtpd-hook", "policy.d/bsmtpd"},
		map[string]string{"http://127.0.0.1:8025": s.URL, "CHANGE-ME": "token-of-the-test", "retry_interval = 5": "retry_interval = 1"})
}

// hook is the HTTP side of bsmtpd as far as FreeRADIUS sees it.
type hook struct {
	mu     sync.Mutex
	told   []string
	status int // of the answers; 200: as bsmtpd answers
}

func (h *hook) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	h.mu.Lock()
	defer h.mu.Unlock()
	body, _ := io.ReadAll(r.Body)
	var e struct{ Login, Address, Event, NAS, Session string }
	err := json.Unmarshal(body, &e)
	switch {
	case h.status != http.StatusOK:
		w.WriteHeader(h.status)
	case strings.ContainsAny(e.Login, ` \@`):
		h.told = append(h.told, "impossible "+e.Login)
		w.WriteHeader(http.StatusUnprocessableEntity)
	case r.Method != "POST" || r.URL.Path != "/api/v1/logins" || r.Header.Get("Authorization") != "Bearer token-of-the-test" ||
		r.Header.Get("Content-Type") != "application/json" || err != nil:
		h.told = append(h.told, "wrong: "+r.Method+" "+r.URL.Path+" "+r.Header.Get("Content-Type")+" "+string(body))
		w.WriteHeader(http.StatusBadRequest)
	default:
		h.told = append(h.told, strings.Join([]string{e.Event, e.Login, e.Address, e.NAS, e.Session}, " "))
		w.Header().Set("Content-Type", "application/json")
		io.WriteString(w, `{"login":"jansen","online":true}`)
	}
}

func (h *hook) answers(status int) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.status = status
}

func (h *hook) until(t *testing.T, want ...string) {
	t.Helper()
	harness.Retry(t, "the hook has received the events", func() error {
		h.mu.Lock()
		defer h.mu.Unlock()
		if !slices.Equal(h.told, want) {
			return fmt.Errorf("got %q, want %q", h.told, want)
		}
		return nil
	})
}

// A packet that says nothing must not stay on the disk before all others either.
func TestAPacketWithoutAStatusHoldsUpNobody(t *testing.T) {
	tier.Integration(t)
	t.Parallel()
	o := open(t)
	f := install(t, "bsmtpd_stream", streamFiles, map[string]string{"port = 18130": "port = " + o.port, "CHANGE-ME": secret, "retry_interval = 5": "retry_interval = 1"})
	harness.Radclient(t, 1, f.address, secret, "NAS-Identifier=nas1,User-Name=jansen,Acct-Session-Id=s0")
	if !harness.Radclient(t, patient, f.address, secret, record("Start", "")) {
		t.Fatal("FreeRADIUS does not answer")
	}
	o.until("start jansen", "start jansen again")
}

package api

import (
	"context"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/test/tier"
)

// follower is a node that may be cut off from the others.
type follower struct {
	caughtUp atomic.Int64
	cutOff   atomic.Bool
}

var _ endpoint.Replica = (*follower)(nil)

func (f *follower) CatchUp(ctx context.Context) error {
	f.caughtUp.Add(1)
	if !f.cutOff.Load() {
		return nil
	}
	<-ctx.Done()
	return mail.Fail(mail.Unavailable, "no majority of the nodes is reached")
}

func (f *follower) AsOf() wire.AsOf {
	a := wire.AsOf{Node: "n2", Index: uint64(100 + f.caughtUp.Load()), Time: time.Unix(1700000000, 0)}
	if f.cutOff.Load() {
		a.Age = 3 * time.Second
	}
	return a
}

// following is a town whose node follows others.
func following(t *testing.T) (*town, *follower) {
	w, f := newTown(t), &follower{}
	w.setDeps(func(d *Deps) { d.Replica = f })
	return w, f
}

// get asks over the admin socket's door.
func (w *town) get(path string) *http.Response {
	w.t.Helper()
	resp := &recorded{header: http.Header{}}
	r, err := http.NewRequest(http.MethodGet, path, nil)
	if err != nil {
		w.t.Fatal(err)
	}
	w.server.admin.ServeHTTP(resp, r)
	return &http.Response{StatusCode: max(200, resp.status), Header: resp.header}
}

type recorded struct {
	header http.Header
	status int
}

func (r *recorded) Header() http.Header         { return r.header }
func (r *recorded) WriteHeader(status int)      { r.status = status }
func (r *recorded) Write(b []byte) (int, error) { return len(b), nil }

func TestWhatIsReadIsNotOlderThanTheCall(t *testing.T) {
	tier.LongUnderRace(t)
	w, f := following(t)
	for _, path := range []string{"/api/v1/accounts", "/api/v1/queues", "/api/v1/messages", "/api/v1/audit", "/api/v1/logins", "/api/v1/status"} {
		before := f.caughtUp.Load()
		asOf, ok := wire.ParseAsOf(w.get(path).Header.Get(wire.AsOfHeader))
		if f.caughtUp.Load() != before+1 {
			t.Errorf("%s did not wait for the others", path)
		}
		// The header tells of what was there after that.
		if want := (wire.AsOf{Node: "n2", Index: uint64(101 + before), Time: time.Unix(1700000000, 0).UTC()}); !ok || asOf != want {
			t.Errorf("%s: as of %+v, want %+v", path, asOf, want)
		}
	}
	before := f.caughtUp.Load()
	for _, path := range []string{"/healthz", "/readyz", "/metrics", "/api/v1/openapi.json", "/api/v1/cluster", "/api/v1/delivery/sources",
		"/api/v1/accounts?stale=true", "/api/v1/queues?ages=false&stale=true"} {
		w.get(path)
		if f.caughtUp.Load() != before {
			t.Fatalf("%s waited for the others", path)
		}
	}
}

func TestANodeThatIsCutOffAnswersOnlyWhoIsContentWithIt(t *testing.T) {
	w, f := following(t)
	f.cutOff.Store(true)
	synctest.Test(t, func(t *testing.T) {
		for path, want := range map[string]struct {
			status int
			waited time.Duration
		}{
			"/api/v1/accounts":              {503, endpoint.CatchUpTimeout},
			"/api/v1/queues/account/jansen": {503, endpoint.CatchUpTimeout},
			"/api/v1/accounts?stale=true":   {200, 0},
			"/api/v1/accounts?stale=maybe":  {422, 0},
			"/api/v1/accounts?stake=true":   {503, endpoint.CatchUpTimeout},
			"/api/v1/status":                {200, endpoint.BestEffortTimeout},
			"/api/v1/status?stale=true":     {200, 0},
			"/healthz":                      {200, 0},
			"/readyz":                       {200, 0},
		} {
			began := time.Now()
			if got := w.get(path).StatusCode; got != want.status {
				t.Errorf("%s: %d, want %d", path, got, want.status)
			}
			if d := time.Since(began); d != want.waited {
				t.Errorf("%s was answered after %s, want %s", path, d, want.waited)
			}
		}
	})
}

func TestWordsOfANodeThatIsCutOff(t *testing.T) {
	w, f := following(t)
	f.cutOff.Store(true)
	_, err := w.admin.Account(w.ctx(), "jansen")
	wantKind(t, err, mail.Unavailable, "node n1 cannot confirm that its data is current: no majority of the nodes is reached; use --stale (?stale=true) to read its local copy")
	_, err = w.admin.PutAccount(w.ctx(), wire.Account{Login: "jansen"})
	wantKind(t, err, mail.Unavailable, "node n1 cannot accept changes at the moment: no majority")
	s, err := w.admin.Status(w.ctx())
	if err != nil || len(s.Warnings) != 1 || !strings.Contains(s.Warnings[0], "this node's data may be stale: no majority") {
		t.Errorf("%+v, %v", s, err)
	}
	var heard []wire.AsOf
	w.admin.ReadStale(func(a wire.AsOf) { heard = append(heard, a) })
	for _, err := range w.admin.Accounts(w.ctx(), client.Page{}) {
		if err != nil {
			t.Error(err)
		}
	}
	if len(heard) != 1 || heard[0].Age != 3*time.Second || heard[0].Node != "n2" {
		t.Errorf("heard %+v", heard)
	}
	_, err = w.admin.PutAccount(w.ctx(), wire.Account{Login: "jansen"})
	wantKind(t, err, mail.Invalid, "--stale applies only to reads")
}

func TestAsOfIsReadAsItIsWritten(t *testing.T) {
	for _, a := range []wire.AsOf{{Node: "n1", Index: 7, Time: time.Unix(1700000000, 0).UTC(), Age: 1500 * time.Millisecond}, {Node: "n1", Time: time.Unix(0, 0).UTC(), Age: -1}} {
		if got, ok := wire.ParseAsOf(a.String()); !ok || got != a {
			t.Errorf("%q is read as %+v", a, got)
		}
	}
	for _, text := range []string{"", "index=7", "node=; index=7"} {
		if a, ok := wire.ParseAsOf(text); ok {
			t.Errorf("%q is read as %+v", text, a)
		}
	}
	if a, _ := wire.ParseAsOf("node=n1; age=1e300; later=x"); a.Age != -1 {
		t.Errorf("%+v", a)
	}
}

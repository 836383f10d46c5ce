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

// fakeReplica simulates a node that can be partitioned from the cluster.
type fakeReplica struct {
	catchUps    atomic.Int64
	partitioned atomic.Bool
}

var _ endpoint.Replica = (*fakeReplica)(nil)

func (f *fakeReplica) CatchUp(ctx context.Context) error {
	f.catchUps.Add(1)
	if !f.partitioned.Load() {
		return nil
	}
	<-ctx.Done()
	return mail.Fail(mail.Unavailable, "no majority of the nodes is reached")
}

func (f *fakeReplica) AsOf() wire.AsOf {
	a := wire.AsOf{Node: "n2", Index: uint64(100 + f.catchUps.Load()), Time: time.Unix(1700000000, 0)}
	if f.partitioned.Load() {
		a.Age = 3 * time.Second
	}
	return a
}

// newFollowerFixture returns a fixture with a fakeReplica.
func newFollowerFixture(t *testing.T) (*fixture, *fakeReplica) {
	fx, f := newFixture(t), &fakeReplica{}
	fx.setDeps(func(d *Deps) { d.Replica = f })
	return fx, f
}

// get sends a GET request to the admin socket's handler, and returns the status and headers.
func (fx *fixture) get(path string) *http.Response {
	fx.t.Helper()
	resp := &headerRecorder{header: http.Header{}}
	r, err := http.NewRequest(http.MethodGet, path, nil)
	if err != nil {
		fx.t.Fatal(err)
	}
	fx.server.admin.ServeHTTP(resp, r)
	return &http.Response{StatusCode: max(200, resp.status), Header: resp.header}
}

type headerRecorder struct {
	header http.Header
	status int
}

func (r *headerRecorder) Header() http.Header         { return r.header }
func (r *headerRecorder) WriteHeader(status int)      { r.status = status }
func (r *headerRecorder) Write(b []byte) (int, error) { return len(b), nil }

func TestWhatIsReadIsNotOlderThanTheCall(t *testing.T) {
	tier.LongUnderRace(t)
	fx, f := newFollowerFixture(t)
	for _, path := range []string{"/api/v1/accounts", "/api/v1/queues", "/api/v1/messages", "/api/v1/audit", "/api/v1/logins", "/api/v1/status"} {
		before := f.catchUps.Load()
		asOf, ok := wire.ParseAsOf(fx.get(path).Header.Get(wire.AsOfHeader))
		if f.catchUps.Load() != before+1 {
			t.Errorf("%s did not wait for the others", path)
		}
		// The header describes the state after catching up.
		if want := (wire.AsOf{Node: "n2", Index: uint64(101 + before), Time: time.Unix(1700000000, 0).UTC()}); !ok || asOf != want {
			t.Errorf("%s: as of %+v, want %+v", path, asOf, want)
		}
	}
	before := f.catchUps.Load()
	for _, path := range []string{"/healthz", "/readyz", "/metrics", "/api/v1/openapi.json", "/api/v1/cluster", "/api/v1/delivery/sources",
		"/api/v1/accounts?stale=true", "/api/v1/queues?ages=false&stale=true"} {
		fx.get(path)
		if f.catchUps.Load() != before {
			t.Fatalf("%s waited for the others", path)
		}
	}
}

func TestAPartitionedNodeServesOnlyStaleReads(t *testing.T) {
	fx, f := newFollowerFixture(t)
	f.partitioned.Store(true)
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
			start := time.Now()
			if got := fx.get(path).StatusCode; got != want.status {
				t.Errorf("%s: %d, want %d", path, got, want.status)
			}
			if d := time.Since(start); d != want.waited {
				t.Errorf("%s was answered after %s, want %s", path, d, want.waited)
			}
		}
	})
}

func TestErrorsOfAPartitionedNode(t *testing.T) {
	fx, f := newFollowerFixture(t)
	f.partitioned.Store(true)
	_, err := fx.admin.Account(fx.ctx(), "jansen")
	wantKind(t, err, mail.Unavailable, "node n1 cannot confirm that its data is current: no majority of the nodes is reached; use --stale (?stale=true) to read its local copy")
	_, err = fx.admin.PutAccount(fx.ctx(), wire.Account{Login: "jansen"})
	wantKind(t, err, mail.Unavailable, "node n1 cannot accept changes at the moment: no majority")
	s, err := fx.admin.Status(fx.ctx())
	if err != nil || len(s.Warnings) != 1 || !strings.Contains(s.Warnings[0], "this node's data may be stale: no majority") {
		t.Errorf("%+v, %v", s, err)
	}
	var reported []wire.AsOf
	fx.admin.ReadStale(func(a wire.AsOf) { reported = append(reported, a) })
	for _, err := range fx.admin.Accounts(fx.ctx(), client.Page{}) {
		if err != nil {
			t.Error(err)
		}
	}
	if len(reported) != 1 || reported[0].Age != 3*time.Second || reported[0].Node != "n2" {
		t.Errorf("reported %+v", reported)
	}
	_, err = fx.admin.PutAccount(fx.ctx(), wire.Account{Login: "jansen"})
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

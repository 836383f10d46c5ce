package domaincheck

import (
	"context"
	"errors"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/host"
)

// resolver is a host.DNS with the same MX host for all domains and the same address for all names.
type resolver struct {
	host.DNS
	mx      string // empty for NXDOMAIN
	hasAddr bool
	delay   time.Duration
	addrErr error
}

func (r resolver) MX(ctx context.Context, name string) ([]*net.MX, bool, error) {
	if err := host.Sleep(ctx, r.delay); err != nil {
		return nil, false, err
	}
	if r.mx == "" {
		return nil, false, host.NotFoundError(name, host.ErrNoName)
	}
	return []*net.MX{{Host: r.mx}}, false, nil
}

func (r resolver) Addrs(_ context.Context, name string) ([]netip.Addr, bool, error) {
	switch {
	case r.addrErr != nil:
		return nil, false, r.addrErr
	case r.hasAddr:
		return []netip.Addr{netip.MustParseAddr("192.0.2.1")}, false, nil
	}
	return nil, false, host.NotFoundError(name, host.ErrNoName)
}

// peers is an http.RoundTripper that calls the handler of each node.
type peers map[string]http.Handler

func (p peers) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	p[r.URL.Host].ServeHTTP(w, r)
	return w.Result(), nil
}

func (p peers) confirmer() *Confirmer {
	return NewConfirmer(&http.Client{Transport: p}, func() []string { return slices.Sorted(maps.Keys(p)) })
}

func TestVerdicts(t *testing.T) {
	denies, hangs := Handler(resolver{}), Handler(resolver{delay: time.Hour})
	lacksHost := resolver{mx: "MX.far.example."}
	failsHost := resolver{mx: "mx.far.example.", addrErr: errors.New("SERVFAIL")}
	finds := resolver{mx: "mx.far.example.", hasAddr: true, delay: time.Second}
	hosts := []string{"mx.far.example"}
	for name, c := range map[string]struct {
		peers peers
		hosts []string
		want  Verdict
		takes time.Duration
	}{
		"only member":        {peers{}, nil, Verdict{}, 0},
		"confirmed":          {peers{"n2": denies}, nil, Verdict{Denials: []Status{NotFound}}, 0},
		"null MX":            {peers{"n2": Handler(resolver{mx: "."})}, nil, Verdict{Denials: []Status{NullMX}}, 0},
		"implicit MX":        {peers{"n2": Handler(resolver{hasAddr: true})}, nil, Verdict{FoundBy: "n2"}, 0},
		"slower node finds":  {peers{"n2": denies, "n3": Handler(finds), "n4": hangs}, nil, Verdict{FoundBy: "n3"}, time.Second},
		"one node hangs":     {peers{"n2": hangs, "n3": denies}, nil, Verdict{Denials: []Status{NotFound}, Silent: []string{"n2"}}, confirmTimeout},
		"older release":      {peers{"n2": http.NotFoundHandler()}, nil, Verdict{Silent: []string{"n2"}}, 0},
		"host is missing":    {peers{"n2": Handler(lacksHost)}, hosts, Verdict{Denials: []Status{NoServer}}, 0},
		"host exists":        {peers{"n2": Handler(finds)}, hosts, Verdict{FoundBy: "n2"}, time.Second},
		"host lookup fails":  {peers{"n2": Handler(failsHost)}, hosts, Verdict{Silent: []string{"n2"}}, 0},
		"MX record is wrong": {peers{"n2": Handler(lacksHost)}, []string{"blocked.invalid"}, Verdict{FoundBy: "n2"}, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			start := time.Now()
			got := c.peers.confirmer().Confirm(t.Context(), Denial{Domain: "far.example", Hosts: c.hosts})
			if !reflect.DeepEqual(got, c.want) || time.Since(start) != c.takes {
				t.Errorf("%s: got %+v after %s, want %+v after %s", name, got, time.Since(start), c.want, c.takes)
			}
		})
	}
}

func TestAFloodOfDenialsIsBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var requests atomic.Int64
		c := peers{"n2": http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
			requests.Add(1)
			<-r.Context().Done()
		})}.confirmer()
		start := time.Now()
		var wg sync.WaitGroup
		for range 10 * maxConfirmations {
			wg.Go(func() {
				if v := c.Confirm(t.Context(), Denial{Domain: "far.example"}); !v.IsUnanswered() {
					t.Errorf("got %+v", v)
				}
			})
		}
		synctest.Wait()
		if n := requests.Load(); n != maxConfirmations {
			t.Errorf("%d requests are in progress", n)
		}
		wg.Wait()
		if took := time.Since(start); took != confirmTimeout {
			t.Errorf("the last caller waited for %s", took)
		}
	})
}

package dispatch

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/delivery"
	"bsmtpd/delivery/session"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// startingNodeHandler returns the idle query handler of a node that has not started delivering.
func startingNodeHandler(name string, dispatcher *Dispatcher) http.Handler {
	srv := Server{Node: name, Scheduler: func() *delivery.Scheduler { return new(delivery.Scheduler) }, Ready: func() bool { return false }, Dispatcher: func() *Dispatcher { return dispatcher }}
	return srv.Handlers()["POST "+idleQueryPath]
}

func TestFindOrphans(t *testing.T) {
	queues := []spool.QueueName{testQueue(1), testQueue(2)}
	n2 := httptest.NewServer(startingNodeHandler("n2", nil))
	defer n2.Close()
	const dead = "http://127.0.0.1:1" // refuses connections
	unreachable := httptest.NewServer(http.NotFoundHandler())
	defer unreachable.Close()
	for name, c := range map[string]struct {
		from, fromPeer string // the URL of n2 as seen by the leader and by n3
		sinceContact   time.Duration
		election       ElectionTimeout
		want           string // expected reason; empty if FindOrphans must fail
	}{
		"it says so":                      {from: n2.URL, fromPeer: unreachable.URL, want: "no longer delivering"},
		"it says so to another":           {from: unreachable.URL, fromPeer: n2.URL, want: "no longer delivering"},
		"it has died":                     {from: dead, fromPeer: unreachable.URL, sinceContact: deadAfter, want: "the node is down"},
		"its port refuses, and it lives":  {from: dead, fromPeer: unreachable.URL, sinceContact: deadAfter - 1},
		"it is cut off":                   {from: unreachable.URL, fromPeer: unreachable.URL, sinceContact: orphanedAfter, want: "no contact with the node"},
		"it is cut off, not for long":     {from: unreachable.URL, fromPeer: unreachable.URL, sinceContact: orphanedAfter - 1},
		"it is cut off in a slow cluster": {from: unreachable.URL, fromPeer: unreachable.URL, sinceContact: orphanedAfter, election: ElectionTimeout(2 * defaultElectionTimeout)},
	} {
		t.Run(name, func(t *testing.T) {
			from := func(urls map[string]string) *Dispatcher {
				d := New(Deps{Client: clientFor(http.DefaultTransport, urls), Peers: func() []string { return []string{"n2", "n3"} }, ElectionTimeout: c.election, Log: slog.New(slog.DiscardHandler),
					SinceContact: func(string) time.Duration { return c.sinceContact }})
				d.queryTimeout = time.Minute
				return d
			}
			n3 := httptest.NewServer(startingNodeHandler("n3", from(map[string]string{"n2": c.fromPeer})))
			defer n3.Close()
			leader := from(map[string]string{"n2": c.from, "n3": n3.URL})
			orphans, reason, err := leader.FindOrphans(t.Context(), "n2", queues)
			switch {
			case c.want == "" && mail.KindOf(err) != mail.Unavailable:
				t.Errorf("%v are said to be free, for %q; %v", orphans, reason, err)
			case c.want != "" && (err != nil || !slices.Equal(orphans, queues) || !strings.Contains(reason, c.want)):
				t.Errorf("%v, %q, %v", orphans, reason, err)
			}
		})
	}
}

// A node must have stopped delivering by the time the leader reassigns its queues.
func TestANodeWithoutALeaderGivesUpBeforeOthersTakeOver(t *testing.T) {
	for _, p := range []ElectionTimeout{0, ElectionTimeout(defaultElectionTimeout), ElectionTimeout(4 * defaultElectionTimeout)} {
		expiry := p.scale(orphanedAfter)
		if got := p.LeaderContact(expiry - expiry/10); got != session.ContactLost {
			t.Errorf("timeout %v: %v shortly before claims expire", time.Duration(p), got)
		}
		if got := p.LeaderContact(expiry / 2); got != session.ContactStale {
			t.Errorf("timeout %v: %v at half the expiry time", time.Duration(p), got)
		}
		if got := p.LeaderContact(expiry / 4); got != session.ContactOK {
			t.Errorf("timeout %v: %v at a quarter of the expiry time", time.Duration(p), got)
		}
	}
}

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

// starting is a node that is asked before it pushes anything.
func starting(name string, lines *Lines) http.Handler {
	d := Desk{Node: name, Pusher: func() *delivery.Pusher { return new(delivery.Pusher) }, Ready: func() bool { return false }, Lines: func() *Lines { return lines }}
	return d.Calls()["POST "+pushingPath]
}

func TestClaimsEndWhoseSessionsAreSurelyNoMore(t *testing.T) {
	queues := []spool.QueueName{queue(1), queue(2)}
	n2 := httptest.NewServer(starting("n2", nil))
	defer n2.Close()
	const dead = "http://127.0.0.1:1" // its port refuses
	cut := httptest.NewServer(http.NotFoundHandler())
	defer cut.Close()
	for name, c := range map[string]struct {
		from, others string // where n2 is for the leader, and for n3
		silent       time.Duration
		givesUp      bool
		patience     Patience
		want         string // why; empty: that is not known
	}{
		"it says so":                      {from: n2.URL, others: cut.URL, want: "no longer delivering"},
		"it says so to another":           {from: cut.URL, others: n2.URL, want: "no longer delivering"},
		"it has died":                     {from: dead, others: cut.URL, silent: deadFor, want: "the node is down"},
		"its port refuses, and it lives":  {from: dead, others: cut.URL, silent: deadFor - 1},
		"it is cut off":                   {from: cut.URL, others: cut.URL, silent: claimsFor, givesUp: true, want: "no contact with the node"},
		"it is cut off, not for long":     {from: cut.URL, others: cut.URL, silent: claimsFor - 1, givesUp: true},
		"it is cut off and holds on":      {from: cut.URL, others: cut.URL, silent: time.Hour},
		"it is cut off in a slow cluster": {from: cut.URL, others: cut.URL, silent: claimsFor, givesUp: true, patience: Patience(2 * steady)},
	} {
		t.Run(name, func(t *testing.T) {
			from := func(where string) *Lines {
				ls := New(Deps{Client: http.DefaultClient, Members: func() []string { return []string{"n2", "n3"} }, Patience: c.patience, Log: slog.New(slog.DiscardHandler),
					Silent: func(string) time.Duration { return c.silent }, GivesUp: func(string) bool { return c.givesUp }})
				ls.url, ls.pushing = func(_, path string) string { return where + path }, time.Minute
				return ls
			}
			n3 := httptest.NewServer(starting("n3", from(c.others)))
			defer n3.Close()
			leader := from(c.from)
			leader.url = func(node, path string) string { return map[string]string{"n2": c.from, "n3": n3.URL}[node] + path }
			gone, why, err := leader.FindOrphans(t.Context(), "n2", queues)
			switch {
			case c.want == "" && mail.KindOf(err) != mail.Unavailable:
				t.Errorf("%v are said to be free, for %q; %v", gone, why, err)
			case c.want != "" && (err != nil || !slices.Equal(gone, queues) || !strings.Contains(why, c.want)):
				t.Errorf("%v, %q, %v", gone, why, err)
			}
		})
	}
}

// By the time at which a leader gives its queues away, a node must have stopped to push them.
func TestANodeWithoutALeaderGivesUpBeforeOthersTakeOver(t *testing.T) {
	for _, p := range []Patience{0, Patience(steady), Patience(4 * steady)} {
		over := p.with(claimsFor)
		if got := p.Touch(over - over/10); got != session.ContactLost {
			t.Errorf("patience %v: %v shortly before its claims are over", time.Duration(p), got)
		}
		if got := p.Touch(over / 2); got != session.ContactStale {
			t.Errorf("patience %v: %v at half that time", time.Duration(p), got)
		}
		if got := p.Touch(over / 4); got != session.ContactOK {
			t.Errorf("patience %v: %v at a quarter of it", time.Duration(p), got)
		}
	}
}

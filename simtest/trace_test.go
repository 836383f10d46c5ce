package simtest

import (
	"context"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/test/tier"
)

// Whichever nodes accept and push a message, a trace on any node shows both sessions in full, but no message
// content (guarantee C12).
func TestATraceShowsAnAccountsSessionsOnAllNodes(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	RunCluster(t, 3, 1, nil, func(w *World) {
		w.AddAccount("jansen")
		w.AddAccount("devries")
		traces := make(chan string, len(w.cluster.nodes))
		for _, n := range w.cluster.nodes {
			w.Go(func() {
				var buf strings.Builder
				err := n.callAPI(func(ctx context.Context, c *client.Client) error {
					for l, err := range c.Trace(ctx, wire.TraceQuery{Account: "jansen", For: "8s"}) {
						if err != nil {
							return err
						}
						buf.WriteString(l.Mark() + " " + l.Text + "\n")
					}
					return nil
				})
				if traces <- buf.String(); err != nil {
					w.Errorf("trace: %v", err)
				}
			})
		}
		w.Sleep(time.Second)
		w.SendMail(1, "jansen")
		w.SendMail(1, "devries")
		for range w.cluster.nodes {
			got := <-traces
			for substr, want := range map[string]int{"tracing sessions": 3, "on smtpd\nS: 220 ": 1, "== delivering account/jansen": 1, "C: RCPT TO:<r1@jansen.example>": 2,
				"message data": 2, "queued as": 1, "== closed after": 2, "devries": 0, "letter 1": 0} {
				if n := strings.Count(got, substr); n != want {
					t.Errorf("%q occurs %d times, not %d, in\n%s", substr, n, want, got)
				}
			}
		}
	})
}

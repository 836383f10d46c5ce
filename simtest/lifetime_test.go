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

// The sender gets exactly one delay warning and one bounce, despite leader changes (guarantee B25).
func TestDelayWarningAndExpirySurviveALeaderChange(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	t.Parallel()
	RunCluster(t, 3, 1, nil, func(w *World) {
		w.AddAccount("jansen")
		senderMX := w.AddRemoteMX(senderDomain)
		setLifetimes := func(p wire.LifetimesPatch) {
			w.mustCallAPI("domain set", func(ctx context.Context, c *client.Client) error {
				_, err := c.SetLifetimes(ctx, "jansen.example", p)
				return err
			})
		}
		crashLeader := func() {
			leader := w.cluster.leader()
			leader.Crash()
			w.Sleep(time.Minute)
			leader.Start()
		}
		setLifetimes(wire.LifetimesPatch{DelayAfter: new("1h")})
		w.SetOffline("jansen")
		w.SendMail(1, "jansen")[0].AllowLoss()
		expectAfter := func(d time.Duration, queued int64, dsns ...string) {
			t.Helper()
			w.Sleep(d)
			got := senderMX.Deliveries()
			if n := w.QueueLen("account/jansen"); n != queued || len(got) != len(dsns) {
				t.Fatalf("%s: %d messages queued and %d DSNs received, want %d and %d", w.Now(), n, len(got), queued, len(dsns))
			}
			for i, want := range dsns {
				if !strings.Contains(string(got[i].Data), want) {
					t.Errorf("no %q in\n%s", want, got[i].Data)
				}
			}
		}
		expectAfter(55*time.Minute, 1)
		crashLeader()
		expectAfter(40*time.Minute, 1, "Action: delayed")
		for _, n := range w.cluster.nodes { // simulating days with three running nodes is slow
			n.Crash()
		}
		w.Sleep(48 * time.Hour)
		for _, n := range w.cluster.nodes {
			n.StartAsync()
		}
		expectAfter(2*time.Minute, 1, "Action: delayed")
		setLifetimes(wire.LifetimesPatch{MaxAge: new("1d"), Returns: 1})
		crashLeader()
		expectAfter(15*time.Minute, 0, "Action: delayed", "451 4.4.7 mail for jansen.example expires after 24h")
	})
}

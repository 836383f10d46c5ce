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

// B25: the sender hears once that his mail is late and once that it is back, whoever leads.
func TestMailOfADomainWithAgesIsToldOfAndReturnedOverAChangeOfLeader(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	t.Parallel()
	ClusterOf(t, 3, 1, nil, func(w *World) {
		w.Account("jansen")
		home := w.Elsewhere(worldDomain)
		set := func(p wire.AgesPatch) {
			w.must("domain set", func(ctx context.Context, c *client.Client) error {
				_, err := c.SetAges(ctx, "jansen.example", p)
				return err
			})
		}
		leaderDies := func() {
			leader := w.cluster.leader()
			leader.Crash()
			w.Sleep(time.Minute)
			leader.Start()
		}
		set(wire.AgesPatch{DelayAfter: new("1h")})
		w.Offline("jansen")
		w.Mail(1, "jansen")[0].Forgive()
		after := func(d time.Duration, waits int64, letters ...string) {
			t.Helper()
			w.Sleep(d)
			got := home.Got()
			if n := w.Waiting("account/jansen"); n != waits || len(got) != len(letters) {
				t.Fatalf("%s: %d messages wait and the sender has %d letters; it must be %d and %d", w.Now(), n, len(got), waits, len(letters))
			}
			for i, words := range letters {
				if !strings.Contains(string(got[i].Data), words) {
					t.Errorf("no %q in\n%s", words, got[i].Data)
				}
			}
		}
		after(55*time.Minute, 1)
		leaderDies()
		after(40*time.Minute, 1, "Action: delayed")
		for _, n := range w.cluster.nodes { // days with three nodes are dear
			n.Crash()
		}
		w.Sleep(48 * time.Hour)
		for _, n := range w.cluster.nodes {
			n.Boot()
		}
		after(2*time.Minute, 1, "Action: delayed")
		set(wire.AgesPatch{MaxAge: new("1d"), Returns: 1})
		leaderDies()
		after(15*time.Minute, 0, "Action: delayed", "451 4.4.7 mail for jansen.example expires after 24h")
	})
}

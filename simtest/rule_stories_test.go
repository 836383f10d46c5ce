package simtest

import (
	"context"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/node/config"
	"bsmtpd/test/tier"
)

func (w *World) addRule(terms wire.RuleTerms, life string) (r wire.Rule) {
	w.t.Helper()
	w.must("a rule", func(ctx context.Context, c *client.Client) (err error) {
		r, err = c.AddRule(ctx, wire.NewRule{RuleTerms: terms, Reason: "a story", For: life})
		return err
	})
	w.Sleep(time.Second)
	return r
}

func (w *World) allRules() (all []wire.Rule) {
	w.t.Helper()
	w.must("the rules", func(ctx context.Context, c *client.Client) (err error) {
		all, err = c.Rules(ctx, "")
		return err
	})
	return all
}

func TestRulesOutliveTheLeaderThatHasMadeThem(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	ClusterOf(t, 3, 1, nil, func(w *World) {
		jansen, pietersen := w.Account("jansen"), w.Account("pietersen")
		w.Account("devries")
		w.Offline("jansen")
		w.Mail(2, "jansen") // these are queued before the rule
		w.addRule(wire.RuleTerms{Action: "suspend", Domain: "jansen.example"}, "3m")
		held := w.addRule(wire.RuleTerms{Action: "hold", Account: "pietersen", Subject: "letter"}, "3m")
		w.addRule(wire.RuleTerms{Action: "limit", Account: "devries", Rate: "4/1h"}, "1h")
		taken := 0
		send := func() {
			for range 3 { // each on a connection of its own, to any node
				w.Mail(1, "jansen", "pietersen")
				if l := w.TryMail(1, "devries")[0]; l.Taken() {
					taken++
				} else if !strings.Contains(l.Said(), "451 4.7.1") {
					w.Errorf("over the limit: %s", l.Said())
				}
			}
		}
		send()
		old := w.cluster.leader()
		old.Crash()
		for w.cluster.leader() == nil {
			w.Sleep(time.Second)
		}
		w.Sleep(5 * time.Second)
		w.Online("jansen")
		w.Retry("account/jansen")
		send()
		old.Restart()
		w.Sleep(10 * time.Second)
		if all := w.allRules(); len(jansen.Got())+len(pietersen.Got()) != 0 || taken != 4 || len(all) != 3 || all[0].Held != 8 || all[1].Matched != 6 || all[2].PutOff != 2 {
			w.Fatalf("%d and %d letters have arrived, %d passed the limit; %+v", len(jansen.Got()), len(pietersen.Got()), taken, all)
		}

		w.Sleep(time.Until(held.Until) + 2*time.Second)
		if all := w.allRules(); len(jansen.Got()) != 8 || len(pietersen.Got()) != 0 || len(all) != 2 || !all[0].Forgotten() || w.cluster.leader().metric("rules_ended_holding", nil) != 1 {
			w.Fatalf("when they have ended, %d and %d letters have arrived; %+v", len(jansen.Got()), len(pietersen.Got()), all)
		}
		w.must("release", func(ctx context.Context, c *client.Client) error {
			_, err := c.Act(ctx, wire.Action{Action: "release", Filter: &wire.Filter{Rule: held.ID}}, nil)
			return err
		})
		w.Sleep(2 * time.Second)
		if all := w.allRules(); len(pietersen.Got()) != 6 || len(all) != 1 {
			w.Errorf("%d letters were released; %+v", len(pietersen.Got()), all)
		}
	})
}

// A notification comes by no door at which a rule could be asked.
func TestALetterOfOurOwnIsSuspendedAndDoesNotAgeOut(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	StoryOf(t, 1, func(c *config.Config) { c.Spool.OutboundLifetime = time.Hour }, func(w *World) {
		const out = "out/" + worldDomain
		w.Account("jansen")
		w.Elsewhere(worldDomain)
		w.addRule(wire.RuleTerms{Action: "suspend", Route: out}, "2h")
		w.bounce()
		w.Sleep(110 * time.Minute)
		if n, all := w.Waiting(out), w.allRules(); n != 1 || all[0].Held != 1 {
			w.Fatalf("%d notifications wait; %+v", n, all)
		}
		w.Sleep(11 * time.Minute)
		if n := w.Waiting(out); n != 0 {
			w.Errorf("%d notifications wait when the rule has ended", n)
		}
	})
}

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

func (w *World) addRule(terms wire.RuleTerms, duration string) (r wire.Rule) {
	w.t.Helper()
	w.mustCallAPI("a rule", func(ctx context.Context, c *client.Client) (err error) {
		r, err = c.AddRule(ctx, wire.NewRule{RuleTerms: terms, Reason: "a story", For: duration})
		return err
	})
	w.Sleep(time.Second)
	return r
}

func (w *World) allRules() (rules []wire.Rule) {
	w.t.Helper()
	w.mustCallAPI("the rules", func(ctx context.Context, c *client.Client) (err error) {
		rules, err = c.Rules(ctx, "")
		return err
	})
	return rules
}

func TestRulesOutliveTheLeaderThatHasMadeThem(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	RunCluster(t, 3, 1, nil, func(w *World) {
		jansen, pietersen := w.AddAccount("jansen"), w.AddAccount("pietersen")
		w.AddAccount("devries")
		w.SetOffline("jansen")
		w.SendMail(2, "jansen") // these are queued before the rule
		w.addRule(wire.RuleTerms{Action: "suspend", Domain: "jansen.example"}, "3m")
		held := w.addRule(wire.RuleTerms{Action: "hold", Account: "pietersen", Subject: "letter"}, "3m")
		w.addRule(wire.RuleTerms{Action: "limit", Account: "devries", Rate: "4/1h"}, "1h")
		accepted := 0
		send := func() {
			for range 3 { // each on a new connection to a random node
				w.SendMail(1, "jansen", "pietersen")
				if msg := w.TrySendMail(1, "devries")[0]; msg.IsAccepted() {
					accepted++
				} else if !strings.Contains(msg.LastReply(), "451 4.7.1") {
					w.Errorf("over the limit: %s", msg.LastReply())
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
		w.SetOnline("jansen")
		w.Retry("account/jansen")
		send()
		old.Restart()
		w.Sleep(10 * time.Second)
		if rules := w.allRules(); len(jansen.Deliveries())+len(pietersen.Deliveries()) != 0 || accepted != 4 || len(rules) != 3 || rules[0].Held != 8 || rules[1].Matched != 6 || rules[2].PutOff != 2 {
			w.Fatalf("%d and %d messages have arrived, %d passed the limit; %+v", len(jansen.Deliveries()), len(pietersen.Deliveries()), accepted, rules)
		}

		w.Sleep(time.Until(held.Until) + 2*time.Second)
		if rules := w.allRules(); len(jansen.Deliveries()) != 8 || len(pietersen.Deliveries()) != 0 || len(rules) != 2 || !rules[0].HasLeftoverHolds() || w.cluster.leader().metric("rules_ended_holding", nil) != 1 {
			w.Fatalf("after the rules expired, %d and %d messages were delivered; %+v", len(jansen.Deliveries()), len(pietersen.Deliveries()), rules)
		}
		w.mustCallAPI("release", func(ctx context.Context, c *client.Client) error {
			_, err := c.Act(ctx, wire.Action{Action: "release", Filter: &wire.Filter{Rule: held.ID}}, nil)
			return err
		})
		w.Sleep(2 * time.Second)
		if rules := w.allRules(); len(pietersen.Deliveries()) != 6 || len(rules) != 1 {
			w.Errorf("%d messages were released; %+v", len(pietersen.Deliveries()), rules)
		}
	})
}

// A rule also suspends bounces, although they do not arrive through a listener, where rules are normally evaluated.
func TestASuspendedBounceDoesNotExpire(t *testing.T) {
	tier.NoRace(t)
	t.Parallel()
	RunWith(t, 1, func(c *config.Config) { c.Spool.OutboundLifetime = time.Hour }, func(w *World) {
		const out = "out/" + senderDomain
		w.AddAccount("jansen")
		w.AddRemoteMX(senderDomain)
		w.addRule(wire.RuleTerms{Action: "suspend", Route: out}, "2h")
		w.causeBounce()
		w.Sleep(110 * time.Minute)
		if n, rules := w.QueueLen(out), w.allRules(); n != 1 || rules[0].Held != 1 {
			w.Fatalf("%d notifications wait; %+v", n, rules)
		}
		w.Sleep(11 * time.Minute)
		if n := w.QueueLen(out); n != 0 {
			w.Errorf("%d notifications wait when the rule has ended", n)
		}
	})
}

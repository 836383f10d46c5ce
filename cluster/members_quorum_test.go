package cluster

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/cluster/members/membership"
	"bsmtpd/mail"
)

// remove asks tn to remove a node.
func (tn *testNode) remove(t *testing.T, node *testNode, force bool) error {
	_, err := tn.RemoveMember(t.Context(), membership.RemoveMember{Node: node.name, By: "op"}, force)
	return err
}

func wantRefusal(t *testing.T, err error, parts ...string) {
	t.Helper()
	if mail.KindOf(err) != mail.Conflict {
		t.Fatalf("got %v, want a refusal", err)
	}
	for _, part := range parts {
		if !strings.Contains(err.Error(), part) {
			t.Errorf("the error lacks %q: %v", part, err)
		}
	}
}

func TestRemovalThatCostsTheQuorumIsRefused(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		l := tc.leader()
		others := tc.others(l)
		healthy, dead := others[0], others[1]
		tc.crash(dead, 1)
		for _, asked := range []*testNode{l, healthy} {
			for _, target := range []*testNode{l, healthy} {
				wantRefusal(t, asked.remove(t, target, false), dead.name+" is down", `"bsmtpd cluster remove `+dead.name+`"`, target.name+" --force")
			}
		}
		if !l.IsLeader() {
			t.Error("a refused removal has transferred leadership")
		}
		// The advice works, also without a pause between the commands.
		if err := errors.Join(healthy.remove(t, dead, false), l.remove(t, l, false)); err != nil {
			t.Fatal(err)
		}
		wantRefusal(t, healthy.remove(t, healthy, false), "last voter")
		tc.addAccount(healthy, "jansen")
	})
}

func TestForceRemovesANodeThatTheQuorumNeeds(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		l := tc.leader()
		others := tc.others(l)
		tc.crash(others[1], 1)
		if err := l.remove(t, others[0], true); err != nil {
			t.Fatal(err)
		}
		time.Sleep(10 * time.Second)
		tc.start(others[1])
		tc.addAccount(l, "jansen")
	})
}

func TestVoterThatIsBehindDoesNotCountForARemoval(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		l := tc.leader()
		others := tc.others(l)
		others[1].slow.setSyncTime(5 * statusTimeout)
		wantRefusal(t, l.remove(t, others[0], false), others[1].name+" is still catching up")
		others[1].slow.setSyncTime(0)
		tc.waitConverged()
		if err := l.remove(t, others[0], false); err != nil {
			t.Fatal(err)
		}
	})
}

// Each removal is safe alone, so only their overlap can be the reason for the refusal.
func TestRemovalIsRefusedDuringAnother(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		l := tc.leader()
		others := tc.others(l)
		err := others[0].dropVoter(t.Context(), others[0].name, func() error {
			for _, asked := range tc.nodes {
				wantRefusal(t, asked.remove(t, others[1], false), "in progress on "+others[0].name)
			}
			return nil
		})
		if err = errors.Join(err, l.remove(t, others[1], false)); err != nil {
			t.Fatal(err)
		}
	})
}

func TestVoterBecomesALearnerOnlyIfTheQuorumHolds(t *testing.T) {
	simulate(t, func(t *testing.T) {
		tc := newTestCluster(t, 3, nil)
		others := tc.followers()
		learner, dead := others[0], others[1]
		tc.crash(dead, 1)
		learner.Close()
		tc.tweak = func(o *Options) { o.Learner, o.Version = true, "newer" }
		tc.start(learner)
		time.Sleep(10 * time.Second)
		tc.addAccount(learner, "jansen")
		if warnings := fmt.Sprint(learner.Warnings().Texts()); !strings.Contains(warnings, dead.name+" is down") {
			t.Errorf("the warnings do not name the node that is down: %s", warnings)
		}
		if m := learner.view.Load().byName[learner.name]; m.Learner || m.Version != "newer" {
			t.Errorf("the member record is %+v", m)
		}
		if err := learner.remove(t, dead, false); err != nil {
			t.Fatal(err)
		}
		tc.eventually("the node is demoted", func() error {
			if voters := learner.voters(); slices.Contains(voters, learner.name) {
				return fmt.Errorf("the voters are %v", voters)
			}
			return nil
		})
		if warning := learner.demotionWarning(); warning != "" {
			t.Error(warning)
		}
	})
}

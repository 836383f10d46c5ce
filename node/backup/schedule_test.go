package backup

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/cluster/ownership"
	"bsmtpd/mail"
)

// testCluster runs the schedulers of several nodes on a simulated clock.
type testCluster struct {
	now   time.Time
	nodes []*testNode
	made  []string // "NODE DAY HH:MM" of each backup
}

type testNode struct {
	*scheduler
	cluster *testCluster
	cfg     Config
	repo    *[]wire.Backup
	next    time.Time // of its next step

	down, running     bool
	keyChanged        bool
	backupErr         error
	attempts, prunes  int
	listErr, pruneErr error
}

// newTestCluster returns nodes with a daily schedule and separate repositories, at noon on January 1.
func newTestCluster(names ...string) *testCluster {
	c := &testCluster{now: time.Date(2030, time.January, 1, 12, 0, 0, 0, time.UTC)}
	for _, name := range names {
		n := &testNode{cluster: c, cfg: Config{Repo: "/repo", Interval: day, At: "02:00"}, repo: new([]wire.Backup)}
		n.restart(name)
		c.nodes = append(c.nodes, n)
	}
	return c
}

func (n *testNode) restart(name string) {
	n.down = false
	n.scheduler = &scheduler{node: name, config: func() Config { return n.cfg }, now: func() time.Time { return n.cluster.now },
		jobs: testJobs{n}, peers: n.peerStatus, log: slog.New(slog.DiscardHandler), onFailure: func(string) {}, keyChanged: func() bool { return n.keyChanged }}
	n.next = n.cluster.now
}

func (n *testNode) peerStatus(_ context.Context, at time.Time) (out []peerStatus) {
	for _, peer := range n.cluster.nodes {
		if peer != n && !peer.down {
			out = append(out, peer.status(at))
		}
	}
	return out
}

type testJobs struct{ n *testNode }

func (j testJobs) newestIn(_ context.Context, p period) (*wire.Backup, error) {
	for _, b := range slices.Backward(*j.n.repo) {
		if p.contains(b.At) {
			return &b, j.n.listErr
		}
	}
	return nil, j.n.listErr
}

func (j testJobs) backup(context.Context) (wire.Backup, error) {
	n, b := j.n, wire.Backup{Node: j.n.node, At: j.n.cluster.now}
	if n.attempts++; n.backupErr == nil {
		n.keyChanged = false
		*n.repo = append(*n.repo, b)
		n.cluster.made = append(n.cluster.made, b.Node+b.At.Format(" 2 15:04"))
	}
	return b, n.backupErr
}

func (j testJobs) prune(context.Context) error { j.n.prunes++; return j.n.pruneErr }
func (j testJobs) isBackingUp() bool           { return j.n.running }

// advance runs the schedulers for d. The node with the lowest precedence goes first.
func (c *testCluster) advance(d time.Duration) {
	for end := c.now.Add(d); c.now.Before(end); c.now = c.now.Add(time.Minute) {
		for _, n := range slices.Backward(c.nodes) {
			if !n.down && !n.next.After(c.now) {
				n.next = c.now.Add(n.step(context.Background()))
			}
		}
	}
}

func (c *testCluster) expect(t *testing.T, want ...string) {
	t.Helper()
	if !slices.Equal(c.made, want) {
		t.Fatalf("made backups %q, want %q", c.made, want)
	}
	c.made = nil
}

func expectWarning(t *testing.T, n *testNode, want string) {
	t.Helper()
	if got := strings.Join(n.warnings(), "\n"); (got == "") != (want == "") || !strings.Contains(got, want) {
		t.Fatalf("%s warns %q, want %q", n.node, got, want)
	}
}

func TestRestartsNeitherRepeatNorSkipABackup(t *testing.T) {
	c := newTestCluster("a")
	a := c.nodes[0]
	for range 30 {
		c.advance(time.Hour)
		a.restart("a")
	}
	c.expect(t, "a 1 12:00", "a 2 02:00")
	a.down = true
	c.advance(3 * day)
	a.restart("a")
	c.advance(time.Hour)
	c.expect(t, "a 5 18:00")
}

func TestOneNodeMakesEachBackup(t *testing.T) {
	for _, shared := range []bool{false, true} {
		c := newTestCluster("a", "b", "c")
		a, b := c.nodes[0], c.nodes[1]
		if shared {
			b.repo, c.nodes[2].repo = a.repo, a.repo
		}
		c.advance(day)
		c.expect(t, "a 1 12:00", "a 2 02:00")
		a.down = true
		c.advance(day)
		a.restart("a")
		c.advance(day)
		c.expect(t, "b 3 02:00", "a 4 02:00")
		if a.prunes != 3 || b.prunes != 1 || c.nodes[2].prunes != 0 {
			t.Errorf("the nodes pruned %d, %d and %d times, want 3, 1 and 0", a.prunes, b.prunes, c.nodes[2].prunes)
		}
	}
}

func TestANodeDoesNotWaitForOneWithAnotherSchedule(t *testing.T) {
	c := newTestCluster("a", "b", "c")
	c.nodes[0].cfg.Repo, c.nodes[1].cfg.Interval = "", 7*day
	c.advance(2 * day)
	c.expect(t, "b 1 12:00", "c 2 02:00", "c 3 02:00")
}

func TestNoBackupStartsWhileAnotherRuns(t *testing.T) {
	c := newTestCluster("a", "b")
	c.nodes[1].running = true
	c.advance(time.Hour)
	c.nodes[1].down = true
	c.advance(time.Hour)
	c.expect(t, "a 1 13:00")
}

func TestAnotherNodeTakesOverAfterAFailure(t *testing.T) {
	c := newTestCluster("a", "b")
	a := c.nodes[0]
	a.backupErr = errors.New("disk failure")
	c.advance(day)
	c.expect(t, "b 1 12:01", "b 2 02:01")
	expectWarning(t, a, "disk failure")
	a.backupErr = nil
	c.advance(day)
	c.expect(t, "a 3 02:00")
	expectWarning(t, a, "")
}

func TestAStandbyReportsItsUnreadableRepository(t *testing.T) {
	c := newTestCluster("a", "b")
	b := c.nodes[1]
	b.listErr = errors.New("not mounted")
	c.advance(time.Hour)
	expectWarning(t, b, "not mounted")
	b.listErr = nil
	c.advance(time.Hour)
	expectWarning(t, b, "")
	c.expect(t, "a 1 12:00")
}

func TestFailuresAreRetriedWithBackoff(t *testing.T) {
	c := newTestCluster("a")
	a := c.nodes[0]
	a.backupErr = errors.New("unreachable")
	c.advance(4 * time.Hour) // at minutes 0, 1, 3, 7, 15, 31, 63, 123 and 183
	if a.attempts != 9 || a.prunes != 0 {
		t.Fatalf("%d attempts and %d prunes, want 9 and 0", a.attempts, a.prunes)
	}
	a.backupErr = mail.Fail(mail.LowSpace, "full")
	if c.advance(time.Hour); a.prunes != 1 {
		t.Fatalf("a full repository was pruned %d times, want 1", a.prunes)
	}
	a.backupErr, a.pruneErr = nil, errors.New("denied")
	c.advance(2 * time.Hour)
	c.expect(t, "a 1 17:03")
	expectWarning(t, a, "old backups could not be pruned: denied")
}

// Such a warning would advise an adoption even after it has been made.
func TestTheScheduleDoesNotWarnAboutBeingACopy(t *testing.T) {
	s := &scheduler{config: func() Config { return Config{Repo: "/repo", Interval: day} }, failure: failure{err: ownership.ErrCopy}, pruneErr: ownership.ErrCopy}
	if got := s.warnings(); len(got) > 0 {
		t.Error(got)
	}
}

func TestWeeklyPeriodsStartOnSunday(t *testing.T) {
	p := Config{Interval: 7 * day, At: "23:30"}.periodAt(time.Date(2030, time.January, 6, 23, 29, 0, 0, time.UTC))
	if got := p.start.Format("Mon Jan 2 15:04") + p.end.Format(" to Mon Jan 2"); got != "Sun Dec 30 23:30 to Sun Jan 6" {
		t.Error(got)
	}
}

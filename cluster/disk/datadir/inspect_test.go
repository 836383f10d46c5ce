package datadir

import (
	"testing"

	"bsmtpd/cluster/consensus/raftlog"
	"bsmtpd/mail"

	"github.com/hashicorp/raft"
)

// The state may be ahead of the log only if an installed snapshot explains it. In any other case, acknowledged mail
// has been lost.
func TestStateIsAheadOfLogOnlyAfterSnapshotInstall(t *testing.T) {
	origin := Origin{ID: "100-3", Index: 100, Term: 3, Applied: 110}
	snapshotAt := func(index uint64) []*raft.SnapshotMeta { return []*raft.SnapshotMeta{{Index: index}} }
	for _, c := range []struct {
		name          string
		log           raftlog.Bounds
		applied       uint64
		origin        Origin
		snapshotIndex uint64
		wantOK        bool
	}{
		{"the log of before is still there", raftlog.Bounds{First: 5, Last: 40, Term: 3}, 110, origin, 4, true},
		{"the log of before is longer than the rows", raftlog.Bounds{First: 5, Last: 120, Term: 3}, 110, origin, 4, true},
		{"there is no log yet", raftlog.Bounds{First: 0, Last: 0, Term: 3}, 110, origin, 100, true},
		{"a part of what the rows hold came again", raftlog.Bounds{First: 101, Last: 105, Term: 4}, 110, origin, 100, true},
		{"all of it", raftlog.Bounds{First: 101, Last: 110, Term: 4}, 110, origin, 100, true},
		{"and more", raftlog.Bounds{First: 101, Last: 111, Term: 4}, 110, origin, 100, true},
		{"more was applied", raftlog.Bounds{First: 101, Last: 120, Term: 4}, 115, origin, 100, true},
		{"more was applied, and is lost", raftlog.Bounds{First: 101, Last: 112, Term: 4}, 115, origin, 100, false},
		{"more was applied, and the log is lost", raftlog.Bounds{First: 0, Last: 0, Term: 4}, 115, origin, 100, false},
		{"a log of an earlier time", raftlog.Bounds{First: 101, Last: 105, Term: 2}, 110, origin, 100, false},
		{"a log folder that was emptied", raftlog.Bounds{First: 0, Last: 0, Term: 0}, 110, origin, 100, false},
		{"no stream", raftlog.Bounds{First: 101, Last: 105, Term: 4}, 110, Origin{}, 100, false},
		{"no stream and no log", raftlog.Bounds{First: 0, Last: 0, Term: 4}, 110, Origin{}, 100, false},
		{"a stream of other rows", raftlog.Bounds{First: 101, Last: 105, Term: 4}, 110, Origin{ID: "100-3", Index: 100, Term: 3, Applied: 109}, 100, false},
		{"no promise for the log", raftlog.Bounds{First: 101, Last: 105, Term: 4}, 110, origin, 90, false},
		{"a promise that the rows do not keep", raftlog.Bounds{First: 101, Last: 105, Term: 4}, 110, origin, 111, false},
	} {
		err := CheckContinuity("/data", true, c.log, c.applied, c.origin, snapshotAt(c.snapshotIndex))
		if (err == nil) != c.wantOK || err != nil && mail.KindOf(err) != mail.Broken {
			t.Errorf("%s: %v", c.name, err)
		}
	}
}

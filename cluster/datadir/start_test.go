package datadir

import (
	"testing"

	"bsmtpd/cluster/raftlog"
	"bsmtpd/mail"

	"github.com/hashicorp/raft"
)

// Rows may be ahead of the log where a stream explains it, and nowhere else: else
// mail that was acknowledged is lost.
func TestRowsAreAheadOfTheLogOnlyAsTheyCame(t *testing.T) {
	from := Origin{ID: "100-3", Index: 100, Term: 3, Applied: 110}
	promise := func(index uint64) []*raft.SnapshotMeta { return []*raft.SnapshotMeta{{Index: index}} }
	for _, c := range []struct {
		what     string
		log      raftlog.Ends
		applied  uint64
		from     Origin
		promised uint64
		good     bool
	}{
		{"the log of before is still there", raftlog.Ends{First: 5, Last: 40, Term: 3}, 110, from, 4, true},
		{"the log of before is longer than the rows", raftlog.Ends{First: 5, Last: 120, Term: 3}, 110, from, 4, true},
		{"there is no log yet", raftlog.Ends{First: 0, Last: 0, Term: 3}, 110, from, 100, true},
		{"a part of what the rows hold came again", raftlog.Ends{First: 101, Last: 105, Term: 4}, 110, from, 100, true},
		{"all of it", raftlog.Ends{First: 101, Last: 110, Term: 4}, 110, from, 100, true},
		{"and more", raftlog.Ends{First: 101, Last: 111, Term: 4}, 110, from, 100, true},
		{"more was applied", raftlog.Ends{First: 101, Last: 120, Term: 4}, 115, from, 100, true},
		{"more was applied, and is lost", raftlog.Ends{First: 101, Last: 112, Term: 4}, 115, from, 100, false},
		{"more was applied, and the log is lost", raftlog.Ends{First: 0, Last: 0, Term: 4}, 115, from, 100, false},
		{"a log of an earlier time", raftlog.Ends{First: 101, Last: 105, Term: 2}, 110, from, 100, false},
		{"a log folder that was emptied", raftlog.Ends{First: 0, Last: 0, Term: 0}, 110, from, 100, false},
		{"no stream", raftlog.Ends{First: 101, Last: 105, Term: 4}, 110, Origin{}, 100, false},
		{"no stream and no log", raftlog.Ends{First: 0, Last: 0, Term: 4}, 110, Origin{}, 100, false},
		{"a stream of other rows", raftlog.Ends{First: 101, Last: 105, Term: 4}, 110, Origin{ID: "100-3", Index: 100, Term: 3, Applied: 109}, 100, false},
		{"no promise for the log", raftlog.Ends{First: 101, Last: 105, Term: 4}, 110, from, 90, false},
		{"a promise that the rows do not keep", raftlog.Ends{First: 101, Last: 105, Term: 4}, 110, from, 111, false},
	} {
		err := Continuity("/data", true, c.log, c.applied, c.from, promise(c.promised))
		if (err == nil) != c.good || err != nil && mail.KindOf(err) != mail.Broken {
			t.Errorf("%s: %v", c.what, err)
		}
	}
}

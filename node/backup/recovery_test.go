package backup

import (
	"errors"
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
)

// madeAt returns a backup in the configured repository.
func madeAt(hour int, node, key string) entry {
	at := time.Date(2030, time.January, 1, hour, 0, 0, 0, time.UTC)
	return newEntry(wire.Backup{ID: at.Format("15h"), At: at, Node: node, Key: key}, "/repo", "/repo")
}

func TestAKeyChangeCallsForOneBackup(t *testing.T) {
	for name, tt := range map[string]struct {
		initial, active string
		listed          []entry
		want            bool
	}{
		"unchanged":                        {"k1", "k1", []entry{madeAt(1, "a", "k1")}, false},
		"unchanged, no backup":             {"k1", "k1", nil, false},
		"enabled, no backup":               {"", "k1", nil, true},
		"rotated":                          {"k1", "k2", []entry{madeAt(1, "a", "k1")}, true},
		"rotated by a restart":             {"k2", "k2", []entry{madeAt(1, "a", "k1")}, true},
		"disabled":                         {"k1", "", []entry{madeAt(2, "a", "k1"), madeAt(1, "a", "")}, true},
		"rotated and backed up":            {"k1", "k2", []entry{madeAt(2, "a", "k2"), madeAt(1, "a", "k1")}, false},
		"backed up by another node":        {"k1", "k2", []entry{madeAt(2, "b", "k2"), madeAt(1, "a", "k1")}, false},
		"another node has a different key": {"k1", "k1", []entry{madeAt(2, "b", "k2")}, false},
	} {
		k := knowledge{node: "a", setting: "/repo", activeKey: tt.active, listed: tt.listed}
		if got := k.needsBackupForKey(tt.initial); got != tt.want {
			t.Errorf("%s: got %v", name, got)
		}
	}
}

func TestRecoveryCombinesItsSources(t *testing.T) {
	lacking := newEntry(wire.Backup{ID: "03h", At: madeAt(3, "a", "").At, Node: "a", LostChunks: 1}, "/usb", "")
	ofPeer, recorded := madeAt(2, "b", "key of b"), &wire.KnownBackup{ID: "recorded", At: lacking.At, Node: "b"}
	peer := peerStatus{Node: "b", Recovery: wire.Recovery{Restorable: &ofPeer.KnownBackup}}
	own := []entry{madeAt(1, "a", "")}
	for name, tt := range map[string]struct {
		k                    knowledge
		recorded             *wire.KnownBackup
		restorable, unusable string
	}{
		"lacks mail":              {knowledge{catalog: addEntry(own, lacking)}, nil, "01h", "03h"},
		"unreadable repository":   {knowledge{catalog: own, listed: withAbsent(nil, own, "/repo", errors.New("down"))}, nil, "", "01h"},
		"former repository":       {knowledge{catalog: own, listed: withAbsent(nil, own, "/new", nil)}, nil, "01h", ""},
		"the peer has the key":    {knowledge{listed: []entry{ofPeer}, peers: []peerStatus{peer}}, recorded, "02h", ""},
		"that peer is down":       {knowledge{listed: []entry{ofPeer}}, recorded, "", "02h"},
		"made by an older server": {knowledge{catalog: own}, recorded, "recorded", ""},
	} {
		id := func(b *wire.KnownBackup) string {
			if b == nil {
				return ""
			}
			return b.ID
		}
		if r := tt.k.recovery(tt.recorded); id(r.Restorable) != tt.restorable || id(r.Unusable) != tt.unusable {
			t.Errorf("%s: got %+v", name, r)
		}
	}
}

func TestTheReportOfANodeOutlastsItsOutage(t *testing.T) {
	lacking, repaired := madeAt(1, "b", "").KnownBackup, madeAt(2, "b", "").KnownBackup
	lacking.Cause, lacking.Problem = wire.BackupLacksMail, problemTexts[wire.BackupLacksMail]
	k := knowledge{node: "a"}
	k.setPeers([]peerStatus{{Node: "b", Recovery: wire.Recovery{Unusable: &lacking}}})
	for range 2 {
		k.setPeers(nil)
		if r := k.recovery(&wire.KnownBackup{At: lacking.At, Node: "b"}); r.Restorable != nil || r.Unusable == nil {
			t.Fatalf("while the node is down: got %+v", r)
		}
	}
	k.setPeers([]peerStatus{{Node: "b", Recovery: wire.Recovery{Restorable: &repaired}}})
	if r := k.recovery(nil); r.Restorable == nil || r.Unusable != nil || len(k.silent) > 0 {
		t.Errorf("after its return: got %+v, and kept %v", r, k.silent)
	}
}

func TestAFutureDatedBackupIsNotTheNewest(t *testing.T) {
	future, current := madeAt(9, "a", "k1"), madeAt(1, "a", "")
	k := knowledge{now: current.At, node: "a", setting: "/repo", listed: []entry{future}}
	if !k.needsBackupForKey("") {
		t.Error("the key change calls for no backup")
	}
	if k.listed = []entry{future, current}; k.needsBackupForKey("k1") {
		t.Error("the key change calls for a second backup")
	}
	if r := k.recovery(nil); r.Unusable != nil || r.Restorable.ID != current.ID {
		t.Errorf("got %+v", r)
	}
}

func TestABackupAfterAKeyChangeIsRetriedWithoutASchedule(t *testing.T) {
	c := newTestCluster("a")
	a := c.nodes[0]
	a.cfg.Interval, a.keyChanged, a.backupErr = 0, true, errors.New("disk full")
	c.advance(time.Minute)
	expectWarning(t, a, "disk full")
	a.backupErr = nil
	c.advance(time.Hour)
	c.expect(t, "a 1 12:01")
	expectWarning(t, a, "")
}

func TestABackupThatLacksMailLeadsToARepairOfTheObjectStore(t *testing.T) {
	for _, hasObjects := range []bool{false, true} {
		advice := knowledge{hasObjects: hasObjects}.advice(wire.KnownBackup{Cause: wire.BackupLacksMail, Problem: "it is damaged"})
		if strings.Contains(advice, `"bsmtpd objects repair"`) != hasObjects {
			t.Errorf("with objects: %v: %s", hasObjects, advice)
		}
	}
}

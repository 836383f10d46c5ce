package simtest

import (
	"bytes"
	"errors"
	"path"
	"testing"
	"time"

	"bsmtpd/cluster/datadir"
	"bsmtpd/internal/kv"
	"bsmtpd/node/config"
	"bsmtpd/test/tier"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// The expiry of the history finds a damaged block on a node without peers. The node drops the block
// and keeps running, also after a crash (doc/design/storage.md).
func TestDamagedHistoryDoesNotStopASingleNode(t *testing.T) {
	tier.LongUnderRace(t)
	t.Parallel()
	StoryOf(t, 1, func(c *config.Config) { c.History.Retention = time.Hour }, func(w *World) {
		const dropped = "damaged records were dropped; no mail is affected, but check the disk"
		w.journal.excuse(dropped)
		w.Account("jansen")
		w.Offline("jansen")
		messages := w.Mail(100)
		w.Stop()
		w.cluster.nodes[0].damageRecord("Hi/")
		w.Start()
		w.Sleep(2 * time.Hour)
		if w.cluster.down() || w.journal.times(dropped) == 0 {
			w.Fatalf("the node has stopped (%v), or has not dropped the damaged history", w.cluster.down())
		}
		w.Restart()
		messages = append(messages, w.Mail(1)...)
		w.Online("jansen")
		w.Drains(time.Hour)
		w.Delivered("jansen", messages...)
	})
}

// A member finds damage when it starts, or when it leads and delivers the damaged mail. It copies its
// peers' state, and nothing bounces (doc/design/storage.md).
func TestADamagedMemberRepairsItselfFromItsPeers(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	for name, damage := range map[string]func(*Computer, *Letter){
		"envelope":    func(n *Computer, _ *Letter) { n.damageRecord("m/") },
		"member list": func(n *Computer, _ *Letter) { n.damageRecord("n/m/") },
		"body in log": (*Computer).damageBodyInLog,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ClusterOf(t, 3, 1, nil, func(w *World) {
				w.journal.excuse("damaged")
				for _, account := range []string{"jansen", "pietersen"} {
					w.Account(account)
					w.Offline(account)
				}
				messages := w.Mail(40, "jansen", "pietersen")
				for range 60 { // separates the member list from the records that a start depends on
					_, err := w.cluster.leader().token(w.t.Context())
					w.ok("create a join token", err)
				}
				w.Sleep(15 * time.Second)
				victim := w.follower()
				victim.Stop()
				damage(victim, messages[len(messages)-1])
				victim.Boot()
				w.Sleep(30 * time.Second)
				if !victim.down() {
					w.transferLeadership(victim)
				}
				w.Online("jansen")
				w.Retry("account/jansen")
				w.Sleep(time.Minute)
				if victim.down() {
					victim.Restart()
				}
				w.SleepUntil(2*time.Minute, "the resync ends", func() bool {
					return w.journal.times("resync: this node has caught up with the leader") > 0
				})
				w.cluster.Agree(time.Minute)
				w.cluster.checkReplicas() // the damaged message is still queued for the second account
				w.Online("pietersen")
				w.Retry("account/pietersen")
				w.Retry("account/jansen")
				w.Drains(time.Hour)
				w.Delivered("pietersen", messages...)
				w.Delivered("jansen", messages...)
			})
		})
	}
}

// follower returns a node that is not the leader.
func (w *World) follower() *Computer {
	if w.cluster.nodes[0] == w.cluster.leader() {
		return w.cluster.nodes[1]
	}
	return w.cluster.nodes[0]
}

// transferLeadership makes a follower the leader.
func (w *World) transferLeadership(to *Computer) {
	w.t.Helper()
	w.ok("transfer the leadership", w.cluster.leader().life.node.Cluster().TransferLeadership(w.t.Context(), to.name))
}

// flipBit durably flips one bit of a file.
func (n *Computer) flipBit(name string, at int64) {
	n.w.t.Helper()
	f, err := n.disk.OpenReadWrite(name, vfs.WriteCategoryUnspecified)
	n.w.ok("open "+name, err)
	var b [1]byte
	_, err = f.ReadAt(b[:], at)
	b[0] ^= 1
	_, writeErr := f.WriteAt(b[:], at)
	n.w.ok("flip a bit", errors.Join(err, writeErr, f.Sync(), f.Close()))
}

// damageRecord flips a bit in a stopped node's state store. Of the records with a key prefix, the
// middle one becomes unreadable.
func (n *Computer) damageRecord(prefix string) {
	w := n.w
	w.t.Helper()
	read := func(do func(*kv.Store) error) error {
		db, err := datadir.OpenState(n.disk, dataDir, datadir.DiscardLogger{}, kv.Options{FS: n.disk, ReadOnly: true, CacheBytes: 1 << 10, MemTableBytes: 1 << 18})
		w.ok("open the state store", err)
		defer db.Close()
		return do(db)
	}
	var keys [][]byte
	w.ok("list the records", read(func(db *kv.Store) error {
		return kv.Each(db, kv.Prefix(prefix), func(key, _ []byte) error { keys = append(keys, bytes.Clone(key)); return nil })
	}))
	dir := path.Join(dataDir, datadir.StateDir)
	names, err := n.disk.List(dir)
	w.ok("list the tables", err)
	const step, trailer = 200, 500 // bytes; the trailer holds a table's metadata
	for _, name := range names {
		name = path.Join(dir, name)
		info, err := n.disk.Stat(name)
		w.ok("stat "+name, err)
		for at := int64(0); len(keys) > 0 && path.Ext(name) == ".sst" && at < info.Size()-trailer; at += step {
			n.flipBit(name, at)
			if kv.IsDamage(read(func(db *kv.Store) error { _, err := db.Get(keys[len(keys)/2]); return err })) {
				n.note("has a flipped bit at offset %d of %s", at, name)
				return
			}
			n.flipBit(name, at)
		}
	}
	w.Fatalf("none of the %d records with the prefix %q could be damaged", len(keys), prefix)
}

// damageBodyInLog flips a bit of a message in a stopped node's Raft log.
func (n *Computer) damageBodyInLog(l *Letter) {
	n.w.t.Helper()
	for name, f := range n.disk.log.names {
		if at := bytes.Index(f.data, l.Text); at >= 0 {
			n.note("has a flipped bit in message %d in %s", l.Number, name)
			n.flipBit(name, int64(at+len(l.Text)/2))
			return
		}
	}
	n.w.Fatalf("message %d is not in the log of %s", l.Number, n.name)
}

package simtest

import (
	"bytes"
	"errors"
	"path"
	"testing"
	"time"

	"bsmtpd/cluster/disk/datadir"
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
	RunWith(t, 1, func(c *config.Config) { c.History.Retention = time.Hour }, func(w *World) {
		const dropped = "damaged records were dropped; no mail is affected, but check the disk"
		w.journal.allowError(dropped)
		w.AddAccount("jansen")
		w.SetOffline("jansen")
		messages := w.SendMail(100)
		w.Stop()
		w.cluster.nodes[0].damageRecord("Hi/")
		w.Start()
		w.Sleep(2 * time.Hour)
		if w.cluster.isDown() || w.journal.count(dropped) == 0 {
			w.Fatalf("the node has stopped (%v), or has not dropped the damaged history", w.cluster.isDown())
		}
		w.Restart()
		messages = append(messages, w.SendMail(1)...)
		w.SetOnline("jansen")
		w.WaitDrained(time.Hour)
		w.WantDelivered("jansen", messages...)
	})
}

// A member detects damage at startup, or as the leader when it delivers the damaged mail. It fetches a damaged body
// from its peers, or else copies their state, and nothing bounces (doc/design/storage.md).
func TestADamagedMemberRepairsItselfFromItsPeers(t *testing.T) {
	tier.Integration(t)
	tier.NoRace(t)
	for name, damage := range map[string]func(*Node, *Message){
		"envelope":    func(n *Node, _ *Message) { n.damageRecord("m/") },
		"member list": func(n *Node, _ *Message) { n.damageRecord("n/m/") },
		"body in log": (*Node).damageBodyInLog,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			RunCluster(t, 3, 1, nil, func(w *World) {
				w.journal.allowError("damaged")
				for _, account := range []string{"jansen", "pietersen"} {
					w.AddAccount(account)
					w.SetOffline(account)
					w.nas.Login(account)
					w.nas.Logout(account) // so that no early retry reads the damaged mail
				}
				messages := w.SendMail(40, "jansen", "pietersen")
				for range 60 { // separates the member list from the records that a start depends on
					_, err := w.cluster.leader().newJoinToken(w.t.Context())
					w.must("create a join token", err)
				}
				w.Sleep(15 * time.Second)
				victim := w.follower()
				victim.Stop()
				damage(victim, messages[len(messages)-1])
				victim.StartAsync()
				w.Sleep(30 * time.Second)
				if !victim.isDown() {
					w.transferLeadership(victim)
				}
				w.SetOnline("jansen")
				w.Retry("account/jansen")
				w.Sleep(time.Minute)
				if victim.isDown() {
					victim.Restart()
				}
				repaired := "resync: this node has caught up with the leader"
				if name == "body in log" {
					repaired = "repaired damaged or missing message data from other members; check the disk"
				}
				w.SleepUntil(2*time.Minute, "the repair ends", func() bool { return w.journal.count(repaired) > 0 })
				w.cluster.WaitConverged(time.Minute)
				w.cluster.checkReplicas() // the damaged message is still queued for the second account
				w.SetOnline("pietersen")
				w.Retry("account/pietersen")
				w.Retry("account/jansen")
				w.WaitDrained(time.Hour)
				w.WantDelivered("pietersen", messages...)
				w.WantDelivered("jansen", messages...)
			})
		})
	}
}

// follower returns a node that is not the leader.
func (w *World) follower() *Node {
	if w.cluster.nodes[0] == w.cluster.leader() {
		return w.cluster.nodes[1]
	}
	return w.cluster.nodes[0]
}

// transferLeadership makes a follower the leader.
func (w *World) transferLeadership(to *Node) {
	w.t.Helper()
	w.must("transfer the leadership", w.cluster.leader().proc.node.Cluster().TransferLeadership(w.t.Context(), to.name))
}

// flipBit durably flips one bit of a file.
func (n *Node) flipBit(name string, offset int64) {
	n.w.t.Helper()
	f, err := n.disk.OpenReadWrite(name, vfs.WriteCategoryUnspecified)
	n.w.must("open "+name, err)
	var b [1]byte
	_, err = f.ReadAt(b[:], offset)
	b[0] ^= 1
	_, writeErr := f.WriteAt(b[:], offset)
	n.w.must("flip a bit", errors.Join(err, writeErr, f.Sync(), f.Close()))
}

// damageRecord flips a bit in a stopped node's state store. Of the records with a key prefix, the
// middle one becomes unreadable.
func (n *Node) damageRecord(prefix string) {
	w := n.w
	w.t.Helper()
	read := func(fn func(*kv.Store) error) error {
		db, err := datadir.OpenState(n.disk, dataDir, datadir.DiscardLogger{}, kv.Options{FS: n.disk, ReadOnly: true, CacheBytes: 1 << 10, MemTableBytes: 1 << 18})
		w.must("open the state store", err)
		defer db.Close()
		return fn(db)
	}
	var keys [][]byte
	w.must("list the records", read(func(db *kv.Store) error {
		return kv.Each(db, kv.Prefix(prefix), func(key, _ []byte) error { keys = append(keys, bytes.Clone(key)); return nil })
	}))
	dir := path.Join(dataDir, datadir.StateDir)
	names, err := n.disk.List(dir)
	w.must("list the tables", err)
	const step, trailer = 200, 500 // bytes; the trailer holds a table's metadata
	for _, name := range names {
		name = path.Join(dir, name)
		info, err := n.disk.Stat(name)
		w.must("stat "+name, err)
		for offset := int64(0); len(keys) > 0 && path.Ext(name) == ".sst" && offset < info.Size()-trailer; offset += step {
			n.flipBit(name, offset)
			if kv.IsDamage(read(func(db *kv.Store) error { _, err := db.Get(keys[len(keys)/2]); return err })) {
				n.logEvent("has a flipped bit at offset %d of %s", offset, name)
				return
			}
			n.flipBit(name, offset)
		}
	}
	w.Fatalf("none of the %d records with the prefix %q could be damaged", len(keys), prefix)
}

// damageBodyInLog flips a bit of a message in a stopped node's Raft log.
func (n *Node) damageBodyInLog(msg *Message) {
	n.w.t.Helper()
	for name, f := range n.disk.log.files {
		if offset := bytes.Index(f.data, msg.Data); offset >= 0 {
			n.logEvent("has a flipped bit in message %d in %s", msg.Number, name)
			n.flipBit(name, int64(offset+len(msg.Data)/2))
			return
		}
	}
	n.w.Fatalf("message %d is not in the log of %s", msg.Number, n.name)
}

package cluster

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/server/intake"
	"bsmtpd/spool"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/hashicorp/raft"
)

// boot starts a node on its disk without waiting for a leader.
func (s *several) boot(o *one) *one {
	s.t.Helper()
	fresh := &one{name: o.name, address: o.address, disk: o.disk}
	s.eventually(o.name+" starts", func() (err error) {
		fresh.Node, err = Open(s.options(fresh))
		return err
	})
	s.nodes[o.name] = fresh
	return fresh
}

// kill ends a node like SIGKILL: the disk keeps all writes, and the state store loses its memory table.
func (s *several) kill(o *one) {
	o.link.Close()
	disk := o.disk.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))})
	go o.Node.Close()
	o.disk = disk
	delete(s.nodes, o.name)
}

func (s *several) warns(o *one, text string) {
	s.t.Helper()
	s.eventually(fmt.Sprintf("%s warns %q", o.name, text), func() error {
		if all := strings.Join(o.Warnings(), "\n"); !strings.Contains(all, text) {
			return fmt.Errorf("warnings: %s", all)
		}
		return nil
	})
}

// fork stops all three nodes. Only the one returned as holder has the changes that accept has made:
// one of the others was off, and the disk of the third is rolled back.
func (s *several) fork(accept func(*one)) (holder, off, rolledBack *one) {
	s.equal()
	followers := s.followers()
	holder, off, rolledBack = s.leader(), followers[0], followers[1]
	image := rolledBack.disk.CrashClone(vfs.CrashCloneCfg{})
	s.kill(off)
	accept(holder)
	s.kill(holder)
	s.kill(rolledBack)
	rolledBack.disk = image
	return holder, off, rolledBack
}

func (o *one) store(t *testing.T, queue spool.QueueName, body string) spool.Item {
	t.Helper()
	c := machine.EnqueueFiltered{Message: spool.EnqueueFiltered{
		Enqueue: spool.Enqueue{Envelope: mail.Envelope{From: "sender@example.net"}, Size: int64(len(body)), Targets: []spool.Target{{Queue: queue, To: []mail.Recipient{{Address: "info@example.com"}}}}},
		Copies:  []spool.Copy{{PrependHeaders: "X: y\r\n", Expires: o.Now().Add(time.Hour), QuarantineLimit: 1 << 30}},
	}}
	out, err := o.StoreMessage(t.Context(), intake.Message{Mail: c.Message, History: c.History}, strings.NewReader(body), nil)
	if err != nil || out.ID == 0 {
		t.Fatal(out, err)
	}
	return spool.Item{Queue: queue, ID: out.ID}
}

// contents counts all messages by queue, hold, beginning and size.
func (o *one) contents(t *testing.T) map[string]int {
	t.Helper()
	all := map[string]int{}
	var err error
	for q := range o.Spool().Queues("", &err) {
		for m := range o.Spool().Messages(q.Name, 0, &err) {
			r, err := o.Spool().Open(&m)
			if err != nil {
				t.Fatal(err)
			}
			data, err := io.ReadAll(r)
			if err != nil {
				t.Fatal(err)
			}
			all[fmt.Sprintf("%s held=%t %.20q %d", q.Name, m.Hold != nil, data, len(data))]++
		}
	}
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func TestADivergedNodeRaisesAnAlarmAndRequeuesItsMail(t *testing.T) {
	for _, by := range []string{"log", "snapshot"} {
		t.Run(by, func(t *testing.T) {
			s := newSeveral(t, 3, func(o *Options) { o.SegmentBytes = 4 << 10 })
			s.account(s.leader(), "jansen")
			s.account(s.leader(), "paused")
			removedLater := s.leader().store(t, "account/jansen", "before the fork")
			want := map[string]int{}
			holder, off, rolledBack := s.fork(func(o *one) {
				for _, q := range []spool.QueueName{"account/jansen", "mailbox/jansen", "quarantine/jansen", "out/example.com"} {
					o.store(t, q, "acknowledged")
				}
				o.store(t, "account/jansen", strings.Repeat("large", spool.ChunkBytes/4))
				held := o.store(t, "account/jansen", "held")
				inHeldQueue := o.store(t, "account/paused", "queue on hold")
				s.account(o, "new")
				o.store(t, "account/new", "unknown account")
				_, err := o.Act(t.Context(), spool.Act{Action: spool.ActHold, Items: []spool.Item{held}, By: "test"})
				if err = errors.Join(err, o.HoldQueue(t.Context(), spool.HoldQueue{Queue: inHeldQueue.Queue, By: "test"})); err != nil {
					t.Fatal(err)
				}
				for m := range o.contents(t) {
					if !strings.Contains(m, "before") {
						// The account "new" of the cluster may belong to another customer.
						want[strings.NewReplacer("paused held=false", "paused held=true", "new held=false", "new held=true").Replace(m)] = 1
					}
				}
			})
			s.boot(off)
			s.boot(rolledBack)
			leader := s.leader()
			if _, err := leader.Act(t.Context(), spool.Act{Action: spool.ActRemove, Items: []spool.Item{removedLater}, By: "test"}); err != nil {
				t.Fatal(err)
			}
			leader.store(t, "account/jansen", "after the fork")
			if by == "snapshot" {
				for _, o := range s.nodes {
					s.compactPast(o, holder.raft.LastIndex())
				}
			}
			maps.Copy(want, leader.contents(t))

			holder = s.boot(holder)
			s.eventually("the node finds the conflict", func() error {
				if err := holder.Failed(); !errors.Is(err, errDiverged) {
					return fmt.Errorf("its error is %v", err)
				}
				return nil
			})
			s.warns(s.leader(), holder.name+" has diverged")
			s.kill(holder)
			holder = s.boot(holder)
			s.warns(holder, "7 messages were queued again. Keep /data/diverged-1: it holds the only copy of 1 more")
			s.kill(holder)
			holder = s.boot(holder)
			s.warns(holder, "there is no account new")
			s.account(holder, "new")
			s.warns(holder, "8 messages that only it held were queued again; none is left")
			s.equal()
			if got := leader.contents(t); !maps.Equal(got, want) {
				t.Errorf("the cluster has\n%v\nwant\n%v", got, want)
			}
			if err := holder.disk.RemoveAll("/data/diverged-1"); err != nil {
				t.Fatal(err)
			}
			s.eventually("the warnings end", func() error {
				if all := slices.Concat(holder.Warnings(), s.leader().Warnings()); strings.Contains(fmt.Sprint(all), "diverged") {
					return fmt.Errorf("%q", all)
				}
				return nil
			})
		})
	}
}

// compactPast adds entries until the node's log begins after index.
func (s *several) compactPast(o *one, index uint64) {
	s.eventually(o.name+" compacts its log", func() error {
		for range trailingLogs {
			o.Barrier(s.t.Context())
		}
		o.CutLog()
		if first, err := o.logs.FirstIndex(); err != nil || first <= index+1 {
			return fmt.Errorf("it begins at %d: %v", first, err)
		}
		return nil
	})
}

func TestNoElectionWhileAMemberIsReachableButSilent(t *testing.T) {
	s := newSeveral(t, 3, nil)
	s.account(s.leader(), "jansen")
	holder, off, rolledBack := s.fork(func(o *one) { o.store(t, "account/jansen", "acknowledged") })
	paused, err := net.Listen("tcp", holder.address)
	if err != nil {
		t.Fatal(err)
	}
	defer paused.Close()
	off, rolledBack = s.boot(off), s.boot(rolledBack)
	for range 50 {
		if host.Sleep(t.Context(), 100*time.Millisecond); off.IsLeader() || rolledBack.IsLeader() {
			t.Fatal("a node that lacks mail was elected")
		}
	}
}

func TestConflictsWithTheLeadersEntries(t *testing.T) {
	w := newWorld(t)
	defer w.node.Close()
	w.account("jansen", 1<<20)
	n := w.node
	var last raft.Log
	if err := n.logs.GetLog(n.place().applied, &last); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		change  func(*raft.Log)
		applied uint64
		want    bool
	}{
		"the same entry":                  {func(*raft.Log) {}, last.Index, false},
		"an uncommitted entry":            {func(l *raft.Log) { l.Term++ }, last.Index - 1, false},
		"an applied entry, a later term":  {func(l *raft.Log) { l.Term++ }, last.Index, true},
		"an applied entry, a lower term":  {func(l *raft.Log) { l.Term-- }, last.Index, true},
		"a later entry with a lower term": {func(l *raft.Log) { l.Index, l.Term = l.Index+1, l.Term-1 }, last.Index, true},
		"the same term with other data":   {func(l *raft.Log) { l.Data = []byte("other") }, last.Index - 1, true},
	} {
		entry := last
		c.change(&entry)
		n.memory.applied.position.Store(&standing{c.applied, last.Term})
		if _, got := n.conflict(&raft.AppendEntriesRequest{Entries: []*raft.Log{&entry}}); got != c.want {
			t.Errorf("%s: conflict is %t", name, got)
		}
	}
	if n.diverge(last.Index, last.Term-1, standing{}); n.Failed() != nil {
		t.Errorf("a former leader stopped the node: %v", n.Failed())
	}
}

func TestATermRecordExcludesEntriesOfOtherTerms(t *testing.T) {
	record := machine.Term{Number: 5, First: 11, Last: 20}
	for entry, want := range map[standing]bool{{9, 4}: false, {10, 4}: true, {15, 5}: false, {25, 5}: false, {20, 6}: true, {21, 6}: false} {
		if got := record.Excludes(entry.Index, entry.Term); got != want {
			t.Errorf("entry %+v: excluded is %t", entry, got)
		}
	}
}

func FuzzDecodeApplied(f *testing.F) {
	f.Add(encodeApplied(standing{7, 3}))
	f.Fuzz(func(t *testing.T, b []byte) {
		if s := decodeApplied(b); s != (standing{}) && !slices.Equal(encodeApplied(s), b) {
			t.Errorf("%x decodes as %v", b, s)
		}
	})
}

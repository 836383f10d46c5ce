package cluster

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool/body"
)

// storedMail is a cluster with small log segments, and the messages in it.
type storedMail struct {
	*testCluster
	ids   []body.ID
	texts []string
}

func newStoredMail(t *testing.T, nodes int) *storedMail {
	s := &storedMail{testCluster: newTestCluster(t, nodes, func(o *Options) { o.SegmentBytes = 64 << 10 })}
	s.addAccount(s.leader(), "jansen")
	for i := range uint64(2 * trailingLogs) {
		size := 3000
		if i == 1 {
			size = body.ChunkBytes + 3000 // its second chunk is in another segment
		}
		text := randomText(i, size)
		it := s.leader().storeMessage(t, "account/jansen", text)
		m, _, err := s.leader().Spool().Message(it.Queue, it.ID)
		if err != nil {
			t.Fatal(err)
		}
		s.ids, s.texts = append(s.ids, m.Body), append(s.texts, text)
	}
	s.waitConverged()
	return s
}

// read reads message i on a node, as a delivery would.
func (s *storedMail) read(tn *testNode, i int) error {
	r, err := tn.Spool().Bodies().Open(s.ids[i])
	if err != nil {
		return err
	}
	got, err := io.ReadAll(r)
	if err == nil && string(got) != s.texts[i] {
		s.t.Fatalf("%s reads message %d as %.20q", tn.name, i, got)
	}
	return err
}

// wantRepaired waits until a node has repaired more than before chunks, and checks that all mail is then readable
// at the first attempt. It returns the number of chunks that the node has repaired since its start.
func (s *storedMail) wantRepaired(tn *testNode, before int64) (chunks int64) {
	s.t.Helper()
	s.eventually(tn.name+" repairs its mail", func() error {
		var complete bool
		if chunks, complete = tn.bodyRepair.Repaired(); chunks <= before || !complete {
			return fmt.Errorf("%d chunks; warnings: %q", chunks, tn.Warnings())
		}
		return nil
	})
	for i := range s.ids {
		if err := s.read(tn, i); err != nil {
			s.t.Fatalf("message %d: %v", i, err)
		}
	}
	old, _ := datadir.OldDirs(tn.host, "/data", datadir.DamagedPrefix)
	if tn.Failed() != nil || len(old) > 0 || strings.Contains(fmt.Sprint(tn.Warnings()), selfRepairText) {
		s.t.Fatalf("the node resyncs or will: %v, %q, %q", tn.Failed(), old, tn.Warnings())
	}
	return chunks
}

func (s *storedMail) wantUnreadable(tn *testNode, i int) {
	s.t.Helper()
	if err := s.read(tn, i); mail.KindOf(err) != mail.Broken {
		s.t.Fatalf("reading message %d on %s: %v", i, tn.name, err)
	}
}

// truncate truncates a node's log as far as possible, and waits until that includes message i.
func (s *storedMail) truncate(tn *testNode, i int) {
	s.eventually("the log is truncated", func() error {
		if first, err := tn.logs.FirstIndex(); err != nil || first <= s.ids[i].Index() {
			tn.RequestTruncation()
			return errors.Join(err, io.ErrNoProgress)
		}
		return nil
	})
}

// copyOutAll moves all of a node's mail to blob files.
func (s *storedMail) copyOutAll(tn *testNode) {
	if err := errors.Join(tn.copyOut(0, tn.progress().applied, false), tn.db.Flush()); err != nil {
		s.t.Fatal(err)
	}
}

func TestDamagedBodiesAreRepairedWithoutARestart(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newStoredMail(t, 3)
		victim := s.followers()[0]

		// In the log. The reader finds one of three damaged messages, and at least one other is in the same segment.
		victim.Close()
		damageInLog(t, victim.disk, s.texts[100])
		damageInLog(t, victim.disk, s.texts[101])
		damageInLog(t, victim.disk, s.texts[99])
		s.start(victim)
		s.wantUnreadable(victim, 100)
		s.eventually("the neighbor is repaired", func() error {
			if chunks, _ := victim.bodyRepair.Repaired(); chunks < 2 {
				return io.ErrNoProgress
			}
			return nil
		})
		s.eventually("a neighbor in another segment is repaired", func() error { return errors.Join(s.read(victim, 99), s.read(victim, 101)) })
		s.wantRepaired(victim, 2)
		s.waitWarning(victim, "was repaired from other members (chunks: 3), but check the disk")

		// Retained segments are missing at a start.
		s.truncate(victim, 30)
		victim.Close()
		if err := victim.disk.RemoveAll("/data/" + datadir.RetainedDir); err != nil {
			t.Fatal(err)
		}
		s.start(victim)
		s.wantRepaired(victim, 30)

		// In blob files. A repair covers those of the table in which the damage was found, so there must be only one table.
		s.copyOutAll(victim)
		from, to := body.ChunkKeyRange()
		if err := victim.db.Compact(t.Context(), from, to); err != nil {
			t.Fatal(err)
		}
		victim.Close()
		for name, data := range allFiles(victim.disk, "/data/state") {
			if strings.HasSuffix(name, kv.BlobSuffix) {
				flipBit(t, victim.disk, name, int64(len(data)/10*9)) // in a small block, which pebble examines quickly
			}
		}
		s.start(victim)
		if err := kv.Each(victim.db, kv.Prefix("b/"), func(_, _ []byte) error { return nil }); !kv.IsDamage(err) {
			t.Fatalf("reading the bodies: %v", err)
		}
		s.wantRepaired(victim, 0)
		s.crash(victim, 1)
		s.start(victim)
		s.waitConverged()
		if w, _ := victim.damageWarning(); strings.Contains(w, ".blob") {
			t.Errorf("the repair has not survived a crash: %s", w)
		}
	})
}

func TestABodyThatIsLostInATruncationIsFetchedWhenAPeerReturns(t *testing.T) {
	simulate(t, func(t *testing.T) {
		s := newStoredMail(t, 2)
		victim, peer := s.leader(), s.followers()[0]
		victim.Close()
		peer.Close()
		damageInLog(t, victim.disk, s.texts[1][body.ChunkBytes:])
		victim = s.boot(victim)
		s.copyOutAll(victim)
		s.truncate(victim, 30)
		s.waitWarning(victim, "message data is unreadable on this node (chunks: 1), and no other member has supplied it ("+peer.name)

		s.kill(victim)
		s.boot(peer)
		victim = s.boot(victim)
		s.wantRepaired(victim, 0)
		if w := victim.bodyRepair.Warning(); w != "" {
			t.Errorf("the node warns: %s", w)
		}
	})
}

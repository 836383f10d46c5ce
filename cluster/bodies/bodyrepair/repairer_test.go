package bodyrepair

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"bsmtpd/cluster/bodies/bodysync"
	"bsmtpd/cluster/consensus/dump"
	"bsmtpd/cluster/consensus/logadapter"
	"bsmtpd/internal/kv"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool/body"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// fixture is a node with one body, in a damaged log entry, and the peers "a" and "b".
type fixture struct {
	Repairer
	node  Node
	key   []byte
	data  []byte
	epoch uint64

	// serve runs before a peer sends the body. An error fails the RPC.
	serve func(peer string) error
}

const entry = 7

// Chunk implements body.Log.
func (fx *fixture) Chunk(p body.LogPos) ([]byte, error) {
	return nil, &kv.DamageError{Part: "the log", Entry: p.Index, Err: errors.New("bad checksum")}
}

func newFixture(t *testing.T) *fixture {
	log, reg, id := slog.New(slog.DiscardHandler), metric.New(), mail.NewID(entry, 0)
	db, err := kv.Open("/", kv.Options{FS: vfs.NewMem(), Logger: logadapter.Pebble{Log: log, Fail: func(err error) { t.Error(err) }}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { db.Close() })
	fx := &fixture{key: body.ChunkKey(id, 0), data: bytes.Repeat([]byte("mail"), 100)}
	fx.node = Node{DB: db, Log: log, NewLog: func() body.Log { return fx },
		Segment: func(uint64) (uint64, uint64, bool) { return 1, 10, true },
		Epoch:   func() uint64 { return fx.epoch },
		CheckEpoch: func(epoch uint64) error {
			if epoch != fx.epoch {
				return errors.New("replaced")
			}
			return nil
		},
		WriteLocal: func(change func(kv.Tx) error) error {
			tx := db.Begin()
			if err := change(tx); err != nil {
				return errors.Join(err, tx.Discard())
			}
			return tx.Commit()
		},
		Peers: func() []string { return []string{"a", "b"} },
		Fetch: func(_ context.Context, peer string, _ bodysync.Position, refs []dump.ChunkRef, fn func(int, []byte, error) error) error {
			if len(refs) != 1 || !refs[0].HasChecksum || !refs[0].Matches(fx.data) {
				t.Errorf("the request is for %+v", refs)
			}
			if err := fx.serve(peer); err != nil {
				return err
			}
			return fn(0, fx.data, nil)
		},
		OnRepaired: func() {}, OnFailed: func() {}, RepairedChunks: reg.Counter("repaired", "-"), UnrepairedChunks: reg.Gauge("left", "-"),
	}
	err = fx.node.WriteLocal(func(tx kv.Tx) error {
		return body.Writer{Tx: tx, Locate: func(chunk []byte) body.LogPos { return body.NewLogPos(entry, 0, chunk) }}.Put(id, fx.data, 1)
	})
	if err != nil {
		t.Fatal(err)
	}
	fx.Report(Report{Entry: entry - 1}) // a neighbor
	return fx
}

func (fx *fixture) isRepaired() bool {
	v, _ := fx.node.DB.Get(fx.key)
	return bytes.Equal(v, body.EncodeInline(fx.data))
}

func TestAPeerThatRefusesIsSkipped(t *testing.T) {
	fx := newFixture(t)
	fx.serve = func(peer string) error {
		if peer == "a" {
			return mail.Fail(mail.Conflict, "on another branch")
		}
		return nil
	}
	if failures := fx.Pass(t.Context(), fx.node); failures != 0 || !fx.isRepaired() {
		t.Errorf("%d failures, repaired: %t", failures, fx.isRepaired())
	}
}

func TestAChunkThatChangesDuringTheFetchIsNotWritten(t *testing.T) {
	for name, change := range map[string]func(*fixture) error{
		"deleted":        func(fx *fixture) error { return fx.node.WriteLocal(func(tx kv.Tx) error { return tx.Delete(fx.key) }) },
		"state replaced": func(fx *fixture) error { fx.epoch += 2; return nil },
	} {
		fx := newFixture(t)
		asked := false
		fx.serve = func(string) error { asked = true; return change(fx) }
		if fx.Pass(t.Context(), fx.node); !asked || fx.isRepaired() {
			t.Errorf("%s: asked: %t, written: %t", name, asked, fx.isRepaired())
		}
	}
}

func TestAFailedRepairIsReportedAndResumedAfterARestart(t *testing.T) {
	fx := newFixture(t)
	fx.serve = func(string) error { return mail.Fail(mail.NotFound, "an older build") }
	for pass := 1; pass <= patientPasses; pass++ {
		fx.Pass(t.Context(), fx.node)
		if failed := pass == patientPasses; (fx.Failure() != nil) != failed || strings.Contains(fx.Warning(), "an older build") != failed {
			t.Fatalf("pass %d: %v, %q", pass, fx.Failure(), fx.Warning())
		}
	}
	fx.serve = func(string) error { return nil }
	var restarted Repairer
	restarted.resume(fx.node)
	restarted.Pass(t.Context(), fx.node)
	if pending, err := fx.node.DB.Get([]byte(pendingKey)); !fx.isRepaired() || pending != nil || err != nil {
		t.Errorf("repaired: %t, pending: %q, %v", fx.isRepaired(), pending, err)
	}
}

// A node may stop between losing a chunk and the end of the first pass, which records the pending repairs.
func TestALostChunkIsFetchedAfterARestartWithoutAReport(t *testing.T) {
	fx := newFixture(t)
	fx.serve = func(string) error { return nil }
	fx.node.Segment = func(uint64) (uint64, uint64, bool) { return 0, 0, false }
	var restarted Repairer
	restarted.resume(fx.node)
	if restarted.Pass(t.Context(), fx.node); !fx.isRepaired() {
		t.Error("the chunk is still lost")
	}
}

// Without a log position, a peer on another branch would supply other mail of the same length.
func TestAChunkWithoutAChecksumNeedsALogPosition(t *testing.T) {
	for at, want := range map[bodysync.Position]bool{{}: false, {Index: entry, Term: 1}: true} {
		fx := newFixture(t)
		damaged := body.EncodeInline(make([]byte, len(fx.data)))
		if err := fx.node.WriteLocal(func(tx kv.Tx) error { return tx.Set(fx.key, damaged) }); err != nil {
			t.Fatal(err)
		}
		p := pass{Node: fx.node, ctx: t.Context()}
		p.Fetch = func(_ context.Context, _ string, _ bodysync.Position, _ []dump.ChunkRef, fn func(int, []byte, error) error) error {
			return fn(0, fx.data, nil)
		}
		refusal, err := p.fetch("a", at, []chunk{{Body: mail.NewID(entry, 0), Len: len(fx.data)}})
		if err != nil || fx.isRepaired() != want || (refusal == nil) != want {
			t.Errorf("at %v: written: %t, %v, %v", at, fx.isRepaired(), refusal, err)
		}
	}
}

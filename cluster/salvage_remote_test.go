package cluster

import (
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/cluster/disk/datadir"
	"bsmtpd/cluster/objects/objcache"
	"bsmtpd/cluster/objects/pack"
	"bsmtpd/host"
	"bsmtpd/host/objstore"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/test/crashfs"
	"bsmtpd/test/tier"
)

// moveToPack moves single-chunk bodies, local or remote, to a new pack in store.
func moveToPack(t *testing.T, n *Node, store objstore.Store, bodies map[mail.ID]string, ids []mail.ID) {
	t.Helper()
	begin := body.BeginPack{}
	copy(begin.ID[:], randomText(n.AppliedIndex(), 16))
	copy(begin.Key[:], randomText(n.AppliedIndex(), 32))
	for _, id := range ids {
		begin.Chunks = append(begin.Chunks, body.ChunkID{Body: id})
	}
	number, err := command.Propose(t.Context(), n, begin)
	w, commit := pack.NewWriter(begin.ID, (*pack.Key)(&begin.Key)), body.CommitPack{Pack: number}
	for _, id := range begin.Chunks {
		data := []byte(bodies[id.Body])
		at, _ := w.Add(id.Name(), data)
		c := body.RemoteChunk{ChunkID: id, Offset: at.Offset, Size: at.Size, Len: uint32(len(data)), Checksum: body.Checksum(data)}
		if old, _ := n.Spool().Bodies().RemoteChunk(id); old != nil {
			c.Pack = old.Pack
		}
		commit.Chunks = append(commit.Chunks, c)
	}
	object := w.Finish()
	if commit.Size = int64(len(object)); err == nil {
		err = store.Put(t.Context(), pack.ID(begin.ID).Object(), object)
	}
	if moved, commitErr := command.Propose(t.Context(), n, commit); err != nil || int(moved) != len(ids) {
		t.Fatalf("%d of %d bodies have moved: %v, %v", moved, len(ids), err, commitErr)
	}
}

// compactState merges the tables on a stopped node's disk, so that their layout does not depend on when it flushed.
func compactState(t *testing.T, disk *crashfs.FS) {
	t.Helper()
	h, _ := offlineOptions(disk, "/data", "")
	db, err := datadir.OpenState(h.FS, "/data", datadir.DiscardLogger{}, kv.Options{FS: h.FS, MustExist: true})
	if err == nil {
		err = errors.Join(db.Compact(t.Context(), []byte{0}, []byte{0xff}), db.Close())
	}
	if err != nil {
		t.Fatal(err)
	}
}

// The last upload and a rewrite are only in the log, and the rewritten object is gone. The first uploads are flushed
// separately, and are so few that both copies of their records would fit in one block.
func TestSalvageKeepsRemoteBodies(t *testing.T) {
	tier.Integration(t)
	tier.LongUnderRace(t)
	t.Parallel()
	fx := &fixture{t: t, disk: crashfs.New()}
	fx.start(false)
	fx.addAccount("jansen", 1<<30)
	store := objstore.NewDir(host.MemFS(vfs.NewMem()), "/objects")
	if err := command.Do(t.Context(), fx.node, body.SetObjectStore{New: body.ObjectStore{Mode: body.StoreOn, ID: "test"}}); err != nil {
		t.Fatal(err)
	}
	bodies, ids := map[mail.ID]string{}, []mail.ID{}
	for i := range uint64(400) {
		sent, err := fx.sendMail(randomText(i, 1000), "jansen")
		if err != nil {
			t.Fatal(err)
		}
		bodies[sent.ID], ids = randomText(i, 1000), append(ids, sent.ID)
	}
	for i := 0; i < 390; i += 5 {
		moveToPack(t, fx.node, store, bodies, ids[i:i+5])
		if i == 20 {
			fx.must(fx.node.db.Flush())
		}
	}
	fx.node.Close()
	fx.start(false)
	first, _ := fx.node.Spool().Bodies().RemoteChunk(body.ChunkID{Body: ids[0]})
	rewritten, _ := fx.node.Spool().Bodies().Pack(first.Pack)
	moveToPack(t, fx.node, store, bodies, ids[390:])
	moveToPack(t, fx.node, store, bodies, ids[:5])
	store.Delete(t.Context(), pack.ID(rewritten.ID).Object())
	fx.crash(1)

	remote := objcache.Uncached{Context: t.Context(), Store: func() (objstore.Store, error) { return store, nil }}
	for _, prefixes := range []string{"", "0/applied", "Oa/", "Oc/", "Oi/", "Op/", "Os", "Oc/ Oi/"} {
		t.Run(prefixes, func(t *testing.T) {
			disk := fx.disk.CrashClone(vfs.CrashCloneCfg{})
			if prefixes == "Oc/ Oi/" { // in small tables, this damage would also destroy both copies of the packs' keys
				compactState(t, disk)
			}
			for prefix := range strings.FieldsSeq(prefixes) {
				damageMiddleOf(t, disk, prefix)
			}
			h, o := offlineOptions(disk, "/new", "n1")
			res, err := datadir.Salvage(h, datadir.SalvageOptions{From: "/data", To: o.Dir, Now: 1, PackContents: remote.Contents})
			if err != nil || res.FromLog || res.Lost > 0 {
				t.Fatalf("the salvage returns %+v, %v", res, err)
			}
			if report, err := datadir.Verify(h, o.Dir, o.Node, o.Keyring, nil); err != nil || !report.OK() {
				t.Errorf("verify finds %+v, %v", report, err)
			}
			n, err := openOffline(h, o)
			if err != nil {
				t.Fatal(err)
			}
			defer n.closeStores()
			state := n.Spool()
			remote.State = state.Bodies()
			state.Remote = remote
			for id, want := range bodies {
				m, _, _ := state.Message(spool.AccountQueue("jansen"), id)
				r, _ := state.OpenBody(m.Body)
				if got, err := io.ReadAll(r); string(got) != want {
					t.Fatalf("message %s has %d other bytes: %v", id, len(got), err)
				}
			}
		})
	}
}

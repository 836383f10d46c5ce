package body

import (
	"fmt"
	"strings"
	"testing"

	"bsmtpd/internal/kv"

	"github.com/cockroachdb/pebble/v2/vfs"
	"pgregory.net/rapid"
)

// faults returns what Verify reports, each line after "loss: " or "leak: ".
func (m *model) faults() string {
	var out strings.Builder
	report := func(kind string) func(string, ...any) {
		return func(format string, args ...any) { fmt.Fprintf(&out, kind+format+"\n", args...) }
	}
	_, _, err := m.reader().Verify(VerifyOptions{BatchSize: 1, ReportLoss: report("loss: "), ReportLeak: report("leak: "), OnRecord: func() {},
		EachRef: func(addRef func(ID, int64, string, bool), _ bool) error {
			for id, b := range m.committed {
				for range b.refs {
					addRef(id, int64(len(b.data)), "somebody", false)
				}
			}
			return nil
		}})
	if err != nil {
		m.Fatal(err)
	}
	return out.String()
}

func TestLossIsOfRemovedMailOnlyIfAllOwnersAreRemoved(t *testing.T) {
	var lost, removed []string
	record := func(list *[]string) func(string, ...any) {
		return func(_ string, args ...any) { *list = append(*list, fmt.Sprint(args[0])) }
	}
	db, err := kv.Open("state", kv.Options{FS: vfs.NewMem(), CacheBytes: 1 << 20, MemTableBytes: 1 << 20, Logger: quietLogger{}})
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	options := VerifyOptions{BatchSize: 2, ReportLoss: record(&lost), ReportRemovedLoss: record(&removed), OnRecord: func() {}}
	options.EachRef = func(addRef func(ID, int64, string, bool), _ bool) error {
		addRef(1, 1, "trash", true)
		addRef(2, 1, "shared", false)
		addRef(2, 1, "shared", true)
		return nil
	}
	if _, _, err := (Reader{R: db}).Verify(options); err != nil || fmt.Sprint(lost, removed) != "[shared] [trash]" {
		t.Errorf("lost %q, removed %q, error %v", lost, removed, err)
	}
}

func TestVerifyFindsFaultsInRemoteRecords(t *testing.T) {
	editPack := func(tx kv.Tx, c RemoteChunk, edit func(*Pack)) error {
		p, _ := Reader{R: tx}.Pack(c.Pack)
		edit(p)
		return packs.Put(tx, packKey(c.Pack), *p)
	}
	other := ChunkID{Body: 1 << 60}
	faults := []struct {
		want   string
		damage func(kv.Tx, RemoteChunk) error
	}{
		{"loss: somebody: its body is missing", func(tx kv.Tx, c RemoteChunk) error { return tx.Delete(remoteKey(c.ChunkID)) }},
		{"loss: the location record", func(tx kv.Tx, c RemoteChunk) error { return tx.Set(remoteKey(c.ChunkID), []byte("x")) }},
		{"has no record", func(tx kv.Tx, c RemoteChunk) error { return tx.Delete(packKey(c.Pack)) }},
		{"would be deleted", func(tx kv.Tx, c RemoteChunk) error { return editPack(tx, c, func(p *Pack) { p.State = PackDead }) }},
		{"beyond the end", func(tx kv.Tx, c RemoteChunk) error { return editPack(tx, c, func(p *Pack) { p.Size-- }) }},
		{"but holds 1 with", func(tx kv.Tx, c RemoteChunk) error { return editPack(tx, c, func(p *Pack) { p.LiveBytes++ }) }},
		{"not recorded as enabled", func(tx kv.Tx, _ RemoteChunk) error { return tx.Delete([]byte(objectStoreKey)) }},
		{"leak: the totals", func(tx kv.Tx, _ RemoteChunk) error { return tx.Delete([]byte(remoteTotalsKey)) }},
		{"missing from the index", func(tx kv.Tx, c RemoteChunk) error { return tx.Delete(packIndexKey(c.Pack, c.Offset)) }},
		{"leak: the index record", func(tx kv.Tx, c RemoteChunk) error { return tx.Set(packIndexKey(c.Pack, 99), c.encodeIndex()) }},
		{"leak: chunk 0 of body", func(tx kv.Tx, c RemoteChunk) error { return tx.Set(remoteKey(other), encodeReservation(c.Pack)) }},
		{"leak: a list of chunks", func(tx kv.Tx, c RemoteChunk) error { return reservations.Put(tx, reservedKey(c.Pack), nil) }},
		{"leak: the summary", func(tx kv.Tx, _ RemoteChunk) error { return tx.Set(summaryKey(other.Body), []byte("x")) }},
	}
	for _, fault := range faults {
		found := rapid.Custom(func(t *rapid.T) string { // one example is enough
			m := newRemoteModel(t)
			defer m.db.Close()
			c, _ := m.bodies().RemoteChunk(m.uploadBody())
			m.apply(func(w Writer) error { return fault.damage(w.Tx, *c) })
			return m.faults()
		}).Example(1)
		if !strings.Contains(found, fault.want) {
			t.Errorf("Verify reports %q, want %q", found, fault.want)
		}
	}
}

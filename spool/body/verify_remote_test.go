package body

import (
	"fmt"
	"strings"
	"testing"

	"bsmtpd/internal/kv"

	"pgregory.net/rapid"
)

// faults returns what Verify reports, each line after "loss: " or "leak: ".
func (m *model) faults() string {
	var out strings.Builder
	report := func(kind string) func(string, ...any) {
		return func(format string, args ...any) { fmt.Fprintf(&out, kind+format+"\n", args...) }
	}
	_, _, err := m.reader().Verify(VerifyOptions{BatchSize: 1, ReportLoss: report("loss: "), ReportLeak: report("leak: "), OnRecord: func() {},
		EachRef: func(addRef func(ID, int64, string), _ bool) error {
			for id, b := range m.committed {
				for range b.refs {
					addRef(id, int64(len(b.data)), "somebody")
				}
			}
			return nil
		}})
	if err != nil {
		m.Fatal(err)
	}
	return out.String()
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

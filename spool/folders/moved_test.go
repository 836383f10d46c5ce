package folders

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/internal/kv"
)

func TestMovedFolderKeepsItsNextUIDWhateverTheClustersHaveSkipped(t *testing.T) {
	store, err := kv.Open("/state", kv.Options{FS: vfs.NewMem()})
	if err != nil {
		t.Fatal(err)
	}
	defer store.Close()
	tx := store.Begin()
	defer tx.Discard()
	r := Reader{R: tx}
	tx.Set([]byte(epochKey), kv.Encode(uidEpoch{UIDOffset: 5000}))
	value, _ := r.ExportFolder(kv.Encode(Folder{UIDNext: 10, UIDOffset: 2000}))
	tx.Set([]byte(epochKey), kv.Encode(uidEpoch{UIDOffset: 700}))
	value, _ = r.ImportFolder(value)
	tx.Set(folderKey("jansen", Inbox), value)
	if f, err := r.Folder("jansen", Inbox); err != nil || f.UIDNext != 3010 {
		t.Errorf("the next UID is %d, want 3010; error %v", f.UIDNext, err)
	}
}

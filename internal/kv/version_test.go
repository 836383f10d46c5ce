package kv

import (
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestAPinnedListOfFilesSurvivesCompactions(t *testing.T) {
	s := openOn(t, vfs.NewMem(), Options{})
	defer s.Close()
	rewrite := func() {
		if err := errors.Join(Direct{s}.Set([]byte("a"), nil), s.Flush(), s.Compact(t.Context(), []byte("a"), []byte("z"))); err != nil {
			t.Fatal(err)
		}
	}
	rewrite()
	first, release := pinVersion(engineOf(s).db, engineOf(s).db.DebugCurrentVersion)
	defer release()
	if rewrite(); first.Refs() == 0 {
		t.Error("a later compaction has cleared the list")
	}

	calls := 0
	second, release := pinVersion(engineOf(s).db, func() interface{ Refs() int32 } {
		version := engineOf(s).db.DebugCurrentVersion()
		if calls++; calls == 1 {
			rewrite()
		}
		return version
	})
	defer release()
	if second.Refs() == 0 {
		t.Error("a compaction during the call has cleared the list")
	}
}

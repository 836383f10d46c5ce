package kv

import (
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// releasedFormat is the pebble format version that released builds write. Raising it makes a rollback impossible.
const releasedFormat = "024"

func TestPebbleFormatVersionIsPinned(t *testing.T) {
	files := vfs.NewMem()
	s, err := Open("db", Options{FS: files})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	names, err := files.List("db")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		if strings.HasPrefix(name, "marker.format-version.") && strings.HasSuffix(name, "."+releasedFormat) {
			return
		}
	}
	t.Errorf("the file format is not %s, so the previous release cannot read the files: %v", releasedFormat, names)
}

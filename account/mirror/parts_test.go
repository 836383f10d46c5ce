package mirror

import (
	"bytes"
	"io"
	"os"
	"path/filepath"
	"testing"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/host"
)

func partsIn(t *testing.T, dir string, damaged int) *parts {
	t.Helper()
	s, n, err := openParts(host.System().FS, dir)
	if err != nil || n != damaged {
		t.Fatalf("%d damaged, %v", n, err)
	}
	return s
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestWhatIsDestroyedIsWrittenOver(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "mirror")
	s := partsIn(t, dir, 0)
	must(t, s.change(func(all map[catalog.KeyID]part) { all[1], all[2] = somePart(1), somePart(2) }))
	before, err := os.Open(filepath.Join(dir, partsName))
	must(t, err)
	defer before.Close()
	must(t, s.change(func(all map[catalog.KeyID]part) { delete(all, 1) }))
	if left, err := io.ReadAll(before); err != nil || !bytes.Equal(left, make([]byte, 2*partBytes)) {
		t.Errorf("the old file has %x, %v", left, err)
	}

	// The process died before a new file had taken the place of this one.
	must(t, os.WriteFile(filepath.Join(dir, halfName), appendPart(nil, new(somePart(3))), 0o600))
	s = partsIn(t, dir, 0)
	if names, _ := os.ReadDir(dir); len(names) != 1 || len(*s.all.Load()) != 1 || (*s.all.Load())[2] != somePart(2) {
		t.Errorf("files %v, parts %v", names, *s.all.Load())
	}
}

func TestABadByteCostsOneKey(t *testing.T) {
	dir := t.TempDir()
	b := appendPart(appendPart(nil, new(somePart(1))), new(somePart(2)))
	b[50] ^= 4
	must(t, os.WriteFile(filepath.Join(dir, partsName), b, 0o600))
	if all := *partsIn(t, dir, 1).all.Load(); len(all) != 1 || all[2] != somePart(2) {
		t.Errorf("%v", all)
	}
}

func FuzzParts(f *testing.F) {
	f.Add(append(appendPart(nil, new(somePart(1))), 1, 2, 3))
	f.Fuzz(func(t *testing.T, b []byte) {
		sound, damaged := readParts(b)
		if len(sound)+damaged != (len(b)+partBytes-1)/partBytes {
			t.Fatalf("%d and %d parts in %d bytes", len(sound), damaged, len(b))
		}
		for _, p := range sound {
			if !bytes.Contains(b, appendPart(nil, &p)) {
				t.Fatalf("%v was not there", p)
			}
		}
	})
}

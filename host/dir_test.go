package host

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"
)

func TestDirSurvivesRename(t *testing.T) {
	parent, foreign := t.TempDir(), t.TempDir()
	bad, renamed := filepath.Join(parent, "bad"), filepath.Join(parent, "was")
	if err := errors.Join(os.WriteFile(filepath.Join(parent, "in"), []byte("in"), 0o600), os.WriteFile(filepath.Join(foreign, "old"), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	f, err := System().FS.OpenSubdir(parent, "bad")
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	// Replace the directory's name with a symbolic link, and plant another link inside the directory.
	if err := errors.Join(os.Rename(bad, renamed), os.Symlink(foreign, bad), os.WriteFile(filepath.Join(renamed, "old"), nil, 0o600),
		os.Symlink(filepath.Join(foreign, "old"), filepath.Join(renamed, "note.tmp"))); err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(f.Write("note", []byte("text")), f.MoveIn("in", "taken"), f.RemoveAll("old")); err != nil {
		t.Error(err)
	}
	names, err := f.List()
	if slices.Sort(names); err != nil || !slices.Equal(names, []string{"note", "taken"}) {
		t.Errorf("in the folder: %q, %v", names, err)
	}
	if text, err := os.ReadFile(filepath.Join(renamed, "note")); err != nil || string(text) != "text" {
		t.Errorf("written: %q, %v", text, err)
	}
	entries, err := os.ReadDir(foreign)
	if err != nil || len(entries) != 1 {
		t.Errorf("the other directory was changed: %v, %v", entries, err)
	}
	if info, err := os.Stat(filepath.Join(foreign, "old")); err != nil || info.Size() != 0 {
		t.Errorf("a link was written through: %v, %v", info, err)
	}
}

func TestOpenSubdirRejectsSymlinks(t *testing.T) {
	parent := t.TempDir()
	if err := errors.Join(os.Mkdir(filepath.Join(parent, "real"), 0o700), os.Symlink(t.TempDir(), filepath.Join(parent, "out")),
		os.Symlink("real", filepath.Join(parent, "in")), os.Symlink("nowhere", filepath.Join(parent, "dead")),
		os.WriteFile(filepath.Join(parent, "file"), nil, 0o600)); err != nil {
		t.Fatal(err)
	}
	for name, link := range map[string]bool{"out": true, "in": true, "dead": true, "file": false} {
		if f, err := System().FS.OpenSubdir(parent, name); err == nil || errors.Is(err, ErrSymlink) != link {
			t.Errorf("%s: %v, %v", name, f, err)
		}
	}
}

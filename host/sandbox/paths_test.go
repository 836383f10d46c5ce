package sandbox

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// createTree creates the entries as files in a temporary directory. "name → target" creates a symbolic link, and
// "$" expands to the directory.
func createTree(t *testing.T, entries ...string) (dir string) {
	t.Helper()
	dir = realPath(t.TempDir())
	for _, entry := range entries {
		name, target, isLink := strings.Cut(strings.ReplaceAll(entry, "$", dir), " → ")
		name = filepath.Join(dir, name)
		err := os.MkdirAll(filepath.Dir(name), 0o755)
		if err == nil && isLink {
			err = os.Symlink(target, name)
		} else if err == nil {
			err = os.WriteFile(name, []byte("text"), 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestReplacedFilesStayAccessible(t *testing.T) {
	for _, c := range []struct {
		desc, name string
		tree       []string
		want       string
	}{
		{"an editor", "etc/conf", []string{"etc/conf"}, "etc"},
		{"certbot", "le/live/mx/cert", []string{"le/live/mx/cert → ../../archive/mx/cert1", "le/archive/mx/cert1"}, "le/archive/mx le/live/mx"},
		{"Kubernetes", "vol/conf", []string{"vol/conf → ..data/conf", "vol/..data → ..2026", "vol/..2026/conf"}, "vol"},
		{"releases", "app/current/conf", []string{"app/current → $/app/releases/1", "app/releases/1/conf"}, "app/releases"},
		{"a resolver that starts later", "etc/resolv", []string{"etc/resolv → ../run/resolve/stub", "run/other"}, "etc run"},
		{"a way back behind a link", "a/link/../conf", []string{"a/link → $/b/c", "b/c/x", "b/conf"}, "b"},
		{"links in a ring", "etc/one", []string{"etc/one → two", "etc/two → one"}, "etc"},
		{"a folder", "etc/keys", []string{"etc/keys/one"}, "etc/keys"},
	} {
		dir := createTree(t, c.tree...)
		if got := strings.ReplaceAll(strings.Join(outermostPaths(containingDirs(dir+"/"+c.name)), " "), dir+"/", ""); got != c.want {
			t.Errorf("%s: %s brings %q, want %q", c.desc, c.name, got, c.want)
		}
	}
	if got := containingDirs("/not-there/conf"); slices.Contains(got, "/") {
		t.Errorf("a name that leads nowhere brings everything: %q", got)
	}
}

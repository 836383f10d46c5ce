package external

import (
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

// recorder records how Path ends a test.
type recorder struct {
	testing.TB
	outcome string
}

func (r *recorder) Skipf(format string, args ...any)  { r.end("skip: " + fmt.Sprintf(format, args...)) }
func (r *recorder) Fatalf(format string, args ...any) { r.end("fail: " + fmt.Sprintf(format, args...)) }

func (r *recorder) end(outcome string) {
	r.outcome = outcome
	runtime.Goexit()
}

// outcome returns the result of Path, or its skip or failure message.
func outcome(t *testing.T, name string) string {
	r, done := &recorder{TB: t}, make(chan struct{})
	go func() {
		defer close(done)
		r.outcome = Path(r, name)
	}()
	<-done
	return r.outcome
}

// inModule creates the files in a temporary directory and changes to a package of the module "main" there.
func inModule(t *testing.T, files ...string) (dir string) {
	dir = t.TempDir()
	for _, name := range append(files, "main/go.mod", "main/a/b/b.go") {
		path := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, nil, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	t.Chdir(filepath.Join(dir, "main/a/b"))
	return dir
}

func TestPathFindsData(t *testing.T) {
	dir := inModule(t, "shared/corpus/ham/1", "other/ham/1", "main/.cache/axe/axe.min.js", "main/.cache/exim/usr/sbin/exim4")
	for _, c := range []struct{ corpus, name, want string }{
		{"", "corpus", "shared/corpus"},
		{"", "corpus/ham/1", "shared/corpus/ham/1"},
		{filepath.Join(dir, "other"), "corpus/ham", "other/ham"},
		{"../other", "corpus/ham", "other/ham"},
		{"", "axe", "main/.cache/axe/axe.min.js"},
		{"", "exim", "main/.cache/exim/usr/sbin/exim4"},
	} {
		t.Setenv(corpusVariable, c.corpus)
		if got, want := outcome(t, c.name), filepath.Join(dir, c.want); got != want {
			t.Errorf("%s with corpus %q: got %q, want %q", c.name, c.corpus, got, want)
		}
	}
}

func TestPathSaysHowToGetMissingData(t *testing.T) {
	inModule(t, "shared/corpus/ham/1")
	t.Setenv(corpusVariable, "")
	for _, c := range []struct{ name, prefix, advice string }{
		{"corpus/spam", "skip: ", `"External test data" in CONTRIBUTING.md`},
		{"axe", "skip: ", "test/scripts/peers.sh"},
		{"exim", "skip: ", "test/scripts/peers.sh"},
		{"mdbook", "skip: ", "micromamba"},
		{"minio", "skip: ", "micromamba"},
		{"corpuses", "fail: ", "use corpus, corpus/PATH, axe, exim, mdbook, minio or opensmtpd"},
	} {
		if got := outcome(t, c.name); !strings.HasPrefix(got, c.prefix) || !strings.Contains(got, c.advice) {
			t.Errorf("%s: got %q, want %q with %q", c.name, got, c.prefix, c.advice)
		}
	}
}

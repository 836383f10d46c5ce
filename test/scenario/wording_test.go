package scenario

import (
	"os"
	"path/filepath"
	"testing"
)

func TestWordingKeepsTheReplyClassWithOrWithoutSamples(t *testing.T) {
	dir := t.TempDir()
	samples := filepath.Join(dir, "shared", "samples")
	if err := os.MkdirAll(samples, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(samples, "replies.tsv"), []byte("origin\t421 4.1.2 Sample\nmalformed\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	seen := map[string]bool{}
	for seed := range uint64(50) {
		for _, root := range []string{"with", "without/samples"} {
			w, err := DrawWording(seed, filepath.Join(dir, root))
			if err != nil {
				t.Fatal(err)
			}
			for _, reply := range []string{spam, unexplained, tooManyErrors, Reset} {
				got := w.apply(reply)
				seen[got] = true
				if replyClass(got) != replyClass(reply) {
					t.Errorf("seed %d replaces %q with %q", seed, reply, got)
				}
			}
		}
	}
	for _, want := range []string{"554 5.1.2 Sample", "451 4.1.2 Sample", "421 4.1.2 Sample"} {
		if !seen[want] {
			t.Errorf("no seed drew %q", want)
		}
	}
}

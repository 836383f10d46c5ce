package config

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"bsmtpd/host"
)

// The unmodified template yields the defaults, and so does the template with every key uncommented.
func TestTheCommentedFileSetsNothing(t *testing.T) {
	text := Template()
	key := regexp.MustCompile(`(?m)^( *)#([a-z0-9_]+:)`)
	uncommented := key.ReplaceAllString(text, "$1$2")
	if n := len(key.FindAllString(text, -1)); n != len(configSchema().keys) {
		t.Errorf("%d keys appear in the file; there are %d", n, len(configSchema().keys))
	}
	for name, text := range map[string]string{"as it is": text, "all keys set": uncommented} {
		file := filepath.Join(t.TempDir(), "bsmtpd.yaml")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		c, err := Load(Options{FS: host.System().FS, File: file})
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if got, want := Dump(c), Dump(Default()); got != want {
			t.Errorf("%s: the settings are not the defaults:\n%s", name, diffLines(got, want))
		}
	}
	for line := range strings.SplitSeq(text, "\n") {
		if !strings.Contains(line, "#") && strings.Contains(line, ": ") {
			t.Errorf("%q is set", line)
		}
	}
}

// diffLines returns the lines in which two texts differ.
func diffLines(got, want string) string {
	a, b := strings.Split(got, "\n"), strings.Split(want, "\n")
	var out strings.Builder
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			out.WriteString("got  " + a[i] + "\nwant " + b[i] + "\n")
		}
	}
	return out.String()
}

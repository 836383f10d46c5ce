package config

import (
	"os"
	"strings"
	"testing"
)

// The list has the released keys, each with its environment variable unless it belongs to a list item. Add to it at a
// release; see "Rename a released name" in CONTRIBUTING.md.
func TestReleasedKeysAreAccepted(t *testing.T) {
	released, err := os.ReadFile("testdata/released_keys.txt")
	if err != nil {
		t.Fatal(err)
	}
	for line := range strings.Lines(string(released)) {
		path, env, hasEnv := strings.Cut(strings.TrimSpace(line), " ")
		k := configSchema().keys[path]
		list, name := splitPath(path)
		if items := configSchema().keys[list]; items != nil && items.element != nil {
			k = items.element.keys[name]
		}
		if k == nil || hasEnv && k.env != env {
			t.Errorf("%s %s was released and is no longer accepted", path, env)
		}
	}
}

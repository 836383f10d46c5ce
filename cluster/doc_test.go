package cluster

import (
	"bytes"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestDocListsEveryFile checks that the file table in doc.go, which helps newcomers find code, lists every other
// non-test file exactly once.
func TestDocListsEveryFile(t *testing.T) {
	doc, err := os.ReadFile("doc.go")
	if err != nil {
		t.Fatal(err)
	}
	_, list, _ := bytes.Cut(doc, []byte("Its files"))
	var listed []string
	for _, row := range regexp.MustCompile(`(?m)^//\t.*?  +(.*)$`).FindAllSubmatch(list, -1) {
		listed = append(listed, strings.Fields(string(row[1]))...)
	}
	files, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	var existing []string
	for _, f := range files {
		if f != "doc.go" && !strings.HasSuffix(f, "_test.go") {
			existing = append(existing, strings.TrimSuffix(f, ".go"))
		}
	}
	slices.Sort(listed)
	slices.Sort(existing)
	for _, f := range existing {
		if !slices.Contains(listed, f) {
			t.Errorf("%s.go is in no row of doc.go: what is it about?", f)
		}
	}
	for i, f := range listed {
		if !slices.Contains(existing, f) || i > 0 && listed[i-1] == f {
			t.Errorf("doc.go lists %s, which is not there, or is there twice", f)
		}
	}
}

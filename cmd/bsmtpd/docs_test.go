package main_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var root = filepath.Join("..", "..")

// documents gives the texts that tell of the code, by their paths from the root.
func documents(t *testing.T) map[string]string {
	t.Helper()
	decisions, err := filepath.Glob(filepath.Join(root, "doc", "decisions", "*.md"))
	if err != nil {
		t.Fatal(err)
	}
	all := map[string]string{"README.md": "", "CONTRIBUTING.md": "", "doc/flow.md": "", "doc/cluster.md": "", "doc/log.md": "", "doc/operations.md": "", "doc/filter.md": "",
		"doc/dns.md": "", "doc/access.md": "", "doc/relay.md": "", "doc/sending.md": "", "doc/travel.md": "", "doc/forward.md": "", "doc/collect.md": "", "doc/troubles.md": "", "doc/api.md": ""}
	for _, path := range decisions {
		doc, err := filepath.Rel(root, path)
		if err != nil {
			t.Fatal(err)
		}
		all[doc] = ""
	}
	for doc := range all {
		text, err := os.ReadFile(filepath.Join(root, doc))
		if err != nil {
			t.Fatal(err)
		}
		all[doc] = string(text)
	}
	return all
}

// TestDocumentsNameFilesThatExist holds the documents to the folders: a file that
// moves takes the sentence about it along.
func TestDocumentsNameFilesThatExist(t *testing.T) {
	named := regexp.MustCompile("`([a-z]+/[a-z_/]+\\.(?:go|md|yaml|yml|service|json))`|\\]\\(((?:[a-z.]+/)*[^:)#]+)(?:#[^)]*)?\\)")
	for doc, text := range documents(t) {
		found := named.FindAllStringSubmatch(text, -1)
		if len(found) == 0 && !strings.HasPrefix(doc, "doc/decisions") {
			t.Errorf("%s names no file: is this test blind?", doc)
		}
		for _, m := range found {
			path := filepath.Join(root, m[1])
			if m[2] != "" {
				path = filepath.Join(root, filepath.Dir(doc), m[2])
			}
			if _, err := os.Stat(path); err != nil {
				t.Errorf("%s names %s%s, which is not there", doc, m[1], m[2])
			}
		}
	}
}

// TestDocumentsNameFunctionsThatExist does the same for what stands in brackets behind a
// file: `spool/claim.go` (`Claim`, `Finish`).
func TestDocumentsNameFunctionsThatExist(t *testing.T) {
	named := regexp.MustCompile("`([a-z]+/[a-z_/]+\\.go)`\\s\\(((?:`\\w+`[,\\s]*)+)\\)")
	seen := 0
	for doc, text := range documents(t) {
		for _, m := range named.FindAllStringSubmatch(text, -1) {
			code, err := os.ReadFile(filepath.Join(root, m[1]))
			if err != nil {
				continue // told above
			}
			for _, name := range regexp.MustCompile(`\w+`).FindAllString(m[2], -1) {
				seen++
				if !regexp.MustCompile(`\b` + name + `\b`).Match(code) {
					t.Errorf("%s says that %s stands in %s, and it does not", doc, name, m[1])
				}
			}
		}
	}
	if seen == 0 {
		t.Error("no document names a function: is this test blind?")
	}
}

// TestPromisesInCommentsAreTold: whoever meets a number such as B6 finds it in
// doc/promises.md.
func TestPromisesInCommentsAreTold(t *testing.T) {
	told, err := os.ReadFile(filepath.Join(root, "doc", "promises.md"))
	if err != nil {
		t.Fatal(err)
	}
	number := regexp.MustCompile(`//.*\b([BCF][1-9][0-9]?)\b`)
	err = filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && (d.Name() == "testdata" || d.Name() == ".git" || d.Name() == ".cache"):
			return fs.SkipDir
		case d.IsDir() || filepath.Ext(path) != ".go":
			return nil
		}
		code, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		for _, m := range number.FindAllStringSubmatch(string(code), -1) {
			if !strings.Contains(string(told), "\n| "+m[1]+" |") {
				t.Errorf("%s names %s, which is not in doc/promises.md", path, m[1])
			}
		}
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
}

// TestEachDecisionHasItsNumberAndIsInTheIndex keeps two decisions from having one
// number, and a new one from not being found.
func TestEachDecisionHasItsNumberAndIsInTheIndex(t *testing.T) {
	dir := filepath.Join(root, "doc", "decisions")
	index, err := os.ReadFile(filepath.Join(dir, "README.md"))
	if err != nil {
		t.Fatal(err)
	}
	pages, err := filepath.Glob(filepath.Join(dir, "0*.md"))
	if err != nil || len(pages) == 0 {
		t.Fatalf("there are no decisions, %v", err)
	}
	taken := map[string]string{}
	for _, page := range pages {
		name := filepath.Base(page)
		number := name[:3]
		if other := taken[number]; other != "" {
			t.Errorf("%s and %s have one number", other, name)
		}
		taken[number] = name
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.HasPrefix(string(text), "# "+number+" ") {
			t.Errorf("%s does not begin with its number", name)
		}
		if !strings.Contains(string(index), "["+number+"]("+name+")") {
			t.Errorf("%s is not in README.md", name)
		}
	}
}

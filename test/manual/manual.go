// Package manual reads the project's Markdown pages for the tests that compare them with the code. A [Block] is
// one code block of a page.
package manual

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// Pages returns the Markdown files below root, by their paths relative to it.
func Pages(t testing.TB, root string) map[string]string {
	t.Helper()
	return Files(t, root, ".md")
}

// Files returns the files below root that have one of the extensions. It skips test data and hidden directories.
func Files(t testing.TB, root string, extensions ...string) map[string]string {
	t.Helper()
	tree, files := os.DirFS(root), map[string]string{}
	err := fs.WalkDir(tree, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil || name == ".":
			return err
		case d.IsDir() && (d.Name() == "testdata" || d.Name()[0] == '.' || name == "data" || name == "cluster-data"):
			return fs.SkipDir
		case d.IsDir() || !slices.Contains(extensions, path.Ext(name)):
			return nil
		}
		text, err := fs.ReadFile(tree, name)
		files[name] = string(text)
		return err
	})
	if err != nil || len(files) == 0 {
		t.Fatalf("found %d %v files in %s: %v", len(files), extensions, root, err)
	}
	return files
}

// Block is a fenced code block.
type Block struct{ Language, Text string }

var (
	fence       = regexp.MustCompile("(?ms)^ *```(\\w*)\n(.*?)^ *```")
	link        = regexp.MustCompile(`\]\(([^:)#\s]*)(?:#([^)]*))?\)`)
	heading     = regexp.MustCompile(`(?m)^#+ (.*)`)
	punctuation = regexp.MustCompile(`[^\w -]`)
)

// Blocks returns the fenced code blocks of a page in order.
func Blocks(page string) (blocks []Block) {
	for _, m := range fence.FindAllStringSubmatch(page, -1) {
		blocks = append(blocks, Block{m[1], m[2]})
	}
	return blocks
}

// Commands splits a shell block into commands, and joins their continuation lines.
func (b Block) Commands() []string {
	return strings.Split(strings.NewReplacer("\\\n", " ", "|\n", "| ").Replace(strings.TrimSpace(b.Text)), "\n")
}

// HasAnchor reports whether a page has a heading with the given link fragment.
func HasAnchor(page, anchor string) bool {
	return slices.ContainsFunc(heading.FindAllStringSubmatch(fence.ReplaceAllString(page, ""), -1), func(m []string) bool {
		return anchor == strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(m[1]), ""), " ", "-")
	})
}

// CheckLinks fails the test for each relative link below root whose file or heading does not exist.
func CheckLinks(t testing.TB, root string) {
	t.Helper()
	pages, seen := Pages(t, root), 0
	for name, page := range pages {
		for _, m := range link.FindAllStringSubmatch(fence.ReplaceAllString(page, ""), -1) {
			seen++
			target := name
			if m[1] != "" {
				target = path.Join(path.Dir(name), m[1])
			}
			if _, err := fs.Stat(os.DirFS(root), target); err != nil {
				t.Errorf("%s links to %s, which does not exist", name, target)
			} else if m[2] != "" && !HasAnchor(pages[target], m[2]) {
				t.Errorf("%s links to %s#%s, but that page has no such heading", name, target, m[2])
			}
		}
	}
	if seen == 0 {
		t.Errorf("found no links in %s", root)
	}
}

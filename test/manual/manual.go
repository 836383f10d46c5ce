// Package manual reads the project's Markdown pages for the site generator and for the tests that compare them with
// the code. A [Block] is one code block of a page, and a [Command] is one shell command in it.
package manual

import (
	"fmt"
	"io/fs"
	"maps"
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

// Block is a fenced code block or a span of inline code.
type Block struct {
	Language, Text string
	Inline         bool
	Page           string // set by [Code]
	Line           int    // where Text starts in the page
}

// Position returns the page and line of the block, for error messages.
func (b Block) Position() string { return fmt.Sprintf("%s:%d", b.Page, b.Line) }

var (
	fence       = regexp.MustCompile("(?ms)^ *```(\\w*)\n(.*?)^ *```")
	inlineCode  = regexp.MustCompile("``(?s:.+?)``|`[^`]+`")
	link        = regexp.MustCompile(`\]\(([^:)#\s]*)(?:#([^)]*))?\)`)
	heading     = regexp.MustCompile(`(?m)^#+ (.*)`)
	punctuation = regexp.MustCompile(`[^\w -]`)

	removedNames = regexp.MustCompile(`(?m)^\| Removed .*\| Replacement \|\n(?:\|.*\n)+`)
	leadingCells = regexp.MustCompile(`(?m)^\|.*\| `)
)

// Blocks returns the fenced code blocks of a page in order.
func Blocks(page string) (blocks []Block) {
	for _, m := range fence.FindAllStringSubmatchIndex(page, -1) {
		blocks = append(blocks, Block{Language: page[m[2]:m[3]], Text: page[m[4]:m[5]], Line: lineAt(page, m[4])})
	}
	return blocks
}

func lineAt(page string, offset int) int { return 1 + strings.Count(page[:offset], "\n") }

// blank overwrites the matches of pattern with spaces, which preserves offsets and line numbers.
func blank(pattern *regexp.Regexp, page string) string {
	return pattern.ReplaceAllStringFunc(page, func(match string) string {
		text := []byte(match)
		for i, c := range text {
			if c != '\n' {
				text[i] = ' '
			}
		}
		return string(text)
	})
}

// spans returns the inline code of a page in order.
func spans(page string) (blocks []Block) {
	for _, m := range inlineCode.FindAllStringIndex(blank(fence, page), -1) {
		text := strings.Join(strings.Fields(strings.Trim(page[m[0]:m[1]], "`")), " ")
		blocks = append(blocks, Block{Text: strings.ReplaceAll(text, `\|`, "|"), Inline: true, Line: lineAt(page, m[0])})
	}
	return blocks
}

// Code returns the code blocks and inline code of all pages below root. Of a table of removed names, it returns only
// the last column, which has their replacements.
func Code(t testing.TB, root string) (blocks []Block) {
	t.Helper()
	pages := Pages(t, root)
	for _, name := range slices.Sorted(maps.Keys(pages)) {
		page := removedNames.ReplaceAllStringFunc(pages[name], func(table string) string { return blank(leadingCells, table) })
		for _, b := range append(Blocks(page), spans(page)...) {
			b.Page = name
			blocks = append(blocks, b)
		}
	}
	return blocks
}

// Link is a relative link or image in a page.
type Link struct {
	Path, Anchor string // Path is empty for a link within the page
	Offset       int    // of Path in the page
}

// Links returns the relative links of a page in order.
func Links(page string) (links []Link) {
	for _, m := range link.FindAllStringSubmatchIndex(blank(inlineCode, blank(fence, page)), -1) {
		links = append(links, Link{page[m[2]:m[3]], strings.TrimPrefix(page[m[3]:m[1]-1], "#"), m[2]})
	}
	return links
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
		for _, l := range Links(page) {
			seen++
			target := name
			if l.Path != "" {
				target = path.Join(path.Dir(name), l.Path)
			}
			if _, err := fs.Stat(os.DirFS(root), target); err != nil {
				t.Errorf("%s links to %s, which does not exist", name, target)
			} else if l.Anchor != "" && !HasAnchor(pages[target], l.Anchor) {
				t.Errorf("%s links to %s#%s, but that page has no such heading", name, target, l.Anchor)
			}
		}
	}
	if seen == 0 {
		t.Errorf("found no links in %s", root)
	}
}

// MatchesAny reports whether a name in the manual, which may contain the wildcard *, matches one of the known names.
func MatchesAny(name string, known []string) bool {
	return slices.ContainsFunc(known, func(k string) bool {
		matched, _ := path.Match(name, k) // a malformed pattern matches nothing
		return matched
	})
}

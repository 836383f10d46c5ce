package manual

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const root = "../.."

// matches returns the first group of each match.
func matches(pattern *regexp.Regexp, text string) (groups []string) {
	for _, m := range pattern.FindAllStringSubmatch(text, -1) {
		groups = append(groups, m[1])
	}
	return groups
}

func readFile(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(root, name))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestLinksResolve(t *testing.T) { CheckLinks(t, root) }

func TestTheREADMEListsEveryPage(t *testing.T) {
	if _, err := Contents(os.DirFS(root)); err != nil {
		t.Error(err)
	}
}

func TestPagesNameFilesThatExist(t *testing.T) {
	fileRE := regexp.MustCompile("`([a-z]+/[a-z0-9_/]+\\.(?:go|md|yaml|yml|service|sh))`")
	for name, page := range Pages(t, root) {
		for _, file := range matches(fileRE, page) {
			_, fromRoot := os.Stat(filepath.Join(root, file))
			_, fromPage := os.Stat(filepath.Join(root, filepath.Dir(name), file))
			if fromRoot != nil && fromPage != nil {
				t.Errorf("%s names %s, which does not exist", name, file)
			}
		}
	}
}

func TestPagesNameTestsThatExist(t *testing.T) {
	declared, cited := regexp.MustCompile(`func (Test\w+)`), regexp.MustCompile("`(Test[A-Z]\\w+)`")
	var tests []string
	for _, text := range Files(t, root, ".go") {
		tests = append(tests, matches(declared, text)...)
	}
	for name, page := range Pages(t, root) {
		for _, test := range matches(cited, page) {
			if !slices.Contains(tests, test) {
				t.Errorf("%s names %s, which does not exist", name, test)
			}
		}
	}
}

// Messages and comments cite pages by path, and guarantees by an ID such as B6.
func TestSourcesCitePagesAndGuaranteesThatExist(t *testing.T) {
	pages := Pages(t, root)
	page := regexp.MustCompile(`\b(doc/[\w/-]+\.md)`)
	section := regexp.MustCompile(`"([A-Z][\w ]+)\\?" in (doc/[\w/-]+\.md)`)
	guarantee := regexp.MustCompile(`//.*\b([BCF][1-9][0-9]?)\b`)
	for name, text := range Files(t, root, ".go", ".html", ".sh", ".yml", ".yaml", ".service", ".socket", ".nft", ".css") {
		for line := range strings.Lines(text) {
			if strings.Contains(line, "doc/") {
				for _, cited := range matches(page, strings.ReplaceAll(line, "doc/bsmtpd/", "")) {
					if pages[cited] == "" {
						t.Errorf("%s cites %s, which does not exist", name, cited)
					}
				}
				if m := section.FindStringSubmatch(line); m != nil && !strings.Contains(pages[m[2]], "# "+m[1]+"\n") {
					t.Errorf("%s cites %s, but that page has no such heading", name, m[0])
				}
			}
			for _, id := range matches(guarantee, line) {
				if !strings.Contains(pages["doc/reference/guarantees.md"], "\n| "+id+" |") {
					t.Errorf("%s cites %s, which is not in doc/reference/guarantees.md", name, id)
				}
			}
		}
	}
}

func TestDependencyListMatchesGoMod(t *testing.T) {
	const page = "doc/reference/dependencies.md"
	direct := matches(regexp.MustCompile(`(?m)^(?:\t|require )(\S+) v\S+$`), readFile(t, "go.mod"))
	listed := matches(regexp.MustCompile("`(\\w+\\.[\\w.]+/[^` ]+)`"), readFile(t, page))
	for _, module := range direct {
		if !slices.Contains(listed, module) {
			t.Errorf("%s does not list %s", page, module)
		}
	}
	for _, module := range listed {
		if !slices.Contains(direct, module) {
			t.Errorf("%s lists %s, which is not a direct dependency", page, module)
		}
	}
}

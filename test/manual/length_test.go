package manual

import (
	"slices"
	"strings"
	"testing"
)

func TestTheManualIsShort(t *testing.T) {
	generated := []string{"reference/config.md", "reference/filter-settings.md"}
	pages := []string{"README.md"}
	for name := range Pages(t, root+"/doc") {
		if !slices.Contains(generated, name) {
			pages = append(pages, "doc/"+name)
		}
	}
	checkLength(t, 60_000, pages...)
}

func TestThePathToProductionIsShort(t *testing.T) {
	checkLength(t, 8_000, "README.md", "doc/howto/install.md", "doc/howto/migrate-postfix.md", "doc/howto/radius.md",
		"doc/howto/monitor.md", "doc/howto/backup.md")
}

// checkLength counts words as "wc -w" does in a UTF-8 locale.
func checkLength(t *testing.T, maxWords int, pages ...string) {
	t.Helper()
	words := 0
	for _, name := range pages {
		words += len(strings.Fields(readFile(t, name)))
	}
	if words > maxWords {
		t.Errorf(`the %d pages have %d words, and the limit is %d; see "Edit the manual" in CONTRIBUTING.md`, len(pages), words, maxWords)
	}
}

package diagnose

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"bsmtpd/internal/i18n"
)

func TestCatalogsHaveSamePlaceholders(t *testing.T) {
	placeholders := func(texts map[string]string) (out []string) {
		for _, name := range slices.Sorted(maps.Keys(texts)) {
			found := regexp.MustCompile(`\{[a-z]+\}`).FindAllString(texts[name], -1)
			slices.Sort(found)
			out = append(out, name+" "+strings.Join(found, " "))
		}
		return out
	}
	for _, pair := range [][2]string{{adviceEN, adviceNL}, {explainEN, explainNL}} {
		if en, nl := placeholders(i18n.Parse(pair[0])), placeholders(i18n.Parse(pair[1])); !slices.Equal(en, nl) {
			t.Errorf("English has\n%q, Dutch\n%q", en, nl)
		}
	}
}

package diagnose

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"bsmtpd/internal/i18n"
)

func TestAdviceSaysTheSameInBothLanguages(t *testing.T) {
	holes := func(texts map[string]string) (out []string) {
		for _, name := range slices.Sorted(maps.Keys(texts)) {
			in := regexp.MustCompile(`\{[a-z]+\}`).FindAllString(texts[name], -1)
			slices.Sort(in)
			out = append(out, name+" "+strings.Join(in, " "))
		}
		return out
	}
	for _, both := range [][2]string{{adviceEN, adviceNL}, {explainEN, explainNL}} {
		if en, nl := holes(i18n.Parse(both[0])), holes(i18n.Parse(both[1])); !slices.Equal(en, nl) {
			t.Errorf("English has\n%q, Dutch\n%q", en, nl)
		}
	}
}

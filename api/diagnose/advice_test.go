package diagnose

import (
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/internal/i18n"
)

func TestAdviceWarnsOfStalwartsBan(t *testing.T) {
	for banner, want := range map[string]bool{
		"mail.jansen.example Stalwart ESMTP at your service": true,
		"":                               true,
		"stalwart.example ESMTP Postfix": false,
	} {
		for _, texts := range []string{adviceEN, adviceNL} {
			a := adviceBuilder{catalog: i18n.Parse(texts), serverType: detectServerType(banner)}
			a.write(&directory.Account{Login: "jansen"}, nil, "192.0.2.1", "")
			if text := strings.Join(a.out.Sections[0].Text, " "); strings.Contains(text, "Allowed IPs") != want {
				t.Errorf("the advice for the banner %q is: %s", banner, text)
			}
		}
	}
}

func TestCatalogsHaveSamePlaceholders(t *testing.T) {
	placeholders := func(texts map[string]string) (out []string) {
		for _, name := range slices.Sorted(maps.Keys(texts)) {
			found := regexp.MustCompile(`\{[a-z]+\}`).FindAllString(texts[name], -1)
			slices.Sort(found)
			out = append(out, name+" "+strings.Join(found, " "))
		}
		return out
	}
	if en, nl := placeholders(i18n.Parse(adviceEN)), placeholders(i18n.Parse(adviceNL)); !slices.Equal(en, nl) {
		t.Errorf("English has\n%q, Dutch\n%q", en, nl)
	}
}

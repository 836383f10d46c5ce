package diagnose

import (
	"net/netip"
	"regexp"
	"slices"
	"strings"
	"testing"

	"bsmtpd/api/topology"
	"bsmtpd/api/wire"
)

func TestDutchAdviceTranslatesOnlyTheCommentsOfSnippets(t *testing.T) {
	snippets := slices.Concat(topology.Snippets([]netip.Addr{netip.MustParseAddr("192.0.2.1")}), recipientSnippets, junkFolderSnippets, sizeSnippets(1<<20),
		relayConfig{}.snippets(), relayByIPSnippets, relayByAuthSnippets, odmrSnippets("mx.example:366", "jansen", []string{"jansen.example"}))
	a := adviceBuilder{replacer: strings.NewReplacer(), out: wire.SetupGuide{Locale: "nl"}}
	a.addSection("allowlist", nil, snippets)
	english := regexp.MustCompile(`(?i) (the|and|to|for|your|on|by|an|this|these|every|with|when|then) `)
	for i, dutch := range a.out.Sections[0].Snippets {
		original := strings.Split(snippets[i].Text, "\n")
		for n, line := range strings.Split(dutch.Text, "\n") {
			if comment := strings.HasPrefix(line, "#"); comment && english.MatchString(line) || !comment && line != original[n] {
				t.Errorf("%s: %q became %q", dutch.For, original[n], line)
			}
		}
	}
}

package policy

import (
	"slices"
	"strings"
	"testing"
)

func TestSignalsSurviveTheHistoryAndTheHeader(t *testing.T) {
	reason := FormatSignals(Signals([]Finding{
		{Stage: "sender", Score: -0.5, Note: "DMARC pass: shop.example"},
		{Stage: "words", Score: 7.04, Note: "words: 'pills', " + strings.Repeat("HTML only, ", 50)},
		{Stage: "sender", Score: 0.7, Note: "invalid HELO: x (9.9), SPF pass"},
		{Stage: "rspamd", Score: 0.01, Note: "rspamd: NOTHING"},
		{Class: Virus, Note: "virus Eicar"},
	}))
	header, _, _, _ := CutSummary(Summary{Reason: reason}.Header(Key{Secret: make([]byte, MinSecretBytes)}, MessageIdentity{}))
	withCallout, _ := WithCalloutRefusal(reason, "a@b.example", "554 no")
	for _, text := range []string{reason, header.MarkedReason, withCallout} {
		got := parseSignals(text)
		if len(got) != 3 || got[0].Name != ContentSignal || got[0].Points != 7 || !strings.HasPrefix(got[0].Detail, "words: 'pills'") ||
			!slices.Equal(got[1:], []Signal{{"invalid HELO", "x 9.9, SPF pass", 0.7}, {"DMARC pass", "shop.example", -0.5}}) {
			t.Errorf("%q has the signals %v", text, got)
		}
	}
	for _, other := range []string{"", "virus Eicar (1.0)", "released by piet"} {
		if got := explainLegacy(other, "").Signals; got != nil {
			t.Errorf("%q has the signals %v", other, got)
		}
	}
}

func FuzzSignalsRoundTrip(f *testing.F) {
	f.Add("a: b (1.0), c", uint8(3))
	f.Add(strings.Repeat("é", 200), uint8(40))
	f.Fuzz(func(t *testing.T, note string, n uint8) {
		parseSignals(note)
		findings := append(slices.Repeat([]Finding{{Score: 0.1, Note: "x" + note}}, int(n)), Finding{Stage: "words", Score: 9, Note: note})
		reason := FormatSignals(Signals(findings))
		if got := parseSignals(reason); len(reason) > maxSignalsText || len(got) == 0 || got[0].Points != 9 {
			t.Errorf("%q has the signals %v", reason, got)
		}
	})
}

package tier

import (
	"strings"
	"testing"
)

// skipRecorder records a skip instead of ending the test.
type skipRecorder struct {
	testing.TB
	skipped bool
}

func (r *skipRecorder) Skip(...any) { r.skipped = true }

func TestATierRunsItsOwnTestsAndThoseOfEarlierTiers(t *testing.T) {
	for _, c := range []struct {
		tier, picked      string
		integration, long bool // whether such tests run
	}{
		{"", "unit", false, false},
		{"unit", "unit", false, false},
		{"integration", "integration", true, false},
		{"long", "long", true, true},
	} {
		t.Setenv(Variable, c.tier)
		check := func(name string, declare func(testing.TB), want bool) {
			r := &skipRecorder{TB: t}
			if declare(r); r.skipped == want {
				t.Errorf("tier %q: %s skipped the test: %v", c.tier, name, r.skipped)
			}
		}
		check("Integration", Integration, c.integration)
		check("Long", Long, c.long)
		check("LongUnderRace", LongUnderRace, c.long || !Race)
		check("NoRace", NoRace, !Race)
		if got := Pick("unit", "integration", "long"); got != c.picked {
			t.Errorf("tier %q: Pick returned the value for %s", c.tier, got)
		}
	}
}

func TestScaleMultipliesOnlyTheSeedsOfTheLongTier(t *testing.T) {
	t.Setenv(scaleVariable, "10")
	for name, want := range map[string]int{"unit": 1, "integration": 2, "long": 30} {
		t.Setenv(Variable, name)
		if got := Seeds(1, 2, 3); got != want {
			t.Errorf("tier %s has %d seeds, want %d", name, got, want)
		}
	}
}

// A mistyped tier must not pass as a green run of fewer tests.
func TestAnUnknownTierPanics(t *testing.T) {
	t.Setenv(Variable, "intergration")
	defer func() {
		if text, _ := recover().(string); !strings.Contains(text, "intergration") {
			t.Errorf("the panic does not name the tier: %q", text)
		}
	}()
	Pick(1, 2, 3)
}

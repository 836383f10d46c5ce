package main

import "testing"

func TestFormatNumberKeepsThreeSignificantDigits(t *testing.T) {
	for v, want := range map[float64]string{0: "0", 0.01234: "0.0123", 2.5: "2.5", 3: "3", 20: "20", 16.84: "16.8", 999: "999", 1300: "1,300", 12345: "12,300", 100_000: "100,000", 1e6: "1,000,000"} {
		if got := formatNumber(v); got != want {
			t.Errorf("number(%v) = %q, want %q", v, got, want)
		}
	}
}

func TestTargetIsComparedWithMedian(t *testing.T) {
	for _, c := range []struct {
		name string
		f    measurement
		want string
	}{
		{"five times Postfix", measurement{Bsmtpd: []float64{1, 10_000, 9_000}, Postfix: []float64{1_800, 1_700, 90_000}, Target: target{TimesPostfix: 5}}, "yes"},
		{"not five times Postfix", measurement{Bsmtpd: []float64{8_000}, Postfix: []float64{1_800}, Target: target{TimesPostfix: 5}}, "no"},
		{"a third of Postfix", measurement{Bsmtpd: []float64{100}, Postfix: []float64{400}, Target: target{FractionOfPostfix: 1. / 3}}, "yes"},
		{"more than a third", measurement{Bsmtpd: []float64{200}, Postfix: []float64{400}, Target: target{FractionOfPostfix: 1. / 3}}, "no"},
		{"a third of Postfix, though Exim is better", measurement{Bsmtpd: []float64{1}, Postfix: []float64{4}, Exim: []float64{2}, Target: target{FractionOfPostfix: 1. / 3}}, "yes"},
		{"not a third of the better peer", measurement{Bsmtpd: []float64{1}, Postfix: []float64{4}, Exim: []float64{2}, Target: target{FractionOfBestPeer: 1. / 3}}, "no"},
		{"equal to Postfix", measurement{Bsmtpd: []float64{100}, Postfix: []float64{100}, Target: target{FractionOfPostfix: 1, Noise: 0.05}}, "yes"},
		{"4 % above Postfix", measurement{Bsmtpd: []float64{104}, Postfix: []float64{100}, Target: target{FractionOfPostfix: 1, Noise: 0.05}}, "within noise"},
		{"6 % above Postfix", measurement{Bsmtpd: []float64{106}, Postfix: []float64{100}, Target: target{FractionOfPostfix: 1, Noise: 0.05}}, "no"},
		{"quick enough", measurement{Bsmtpd: []float64{3}, Target: target{AtMost: 3}}, "yes"},
		{"too few", measurement{Bsmtpd: []float64{89.9}, Target: target{AtLeast: 90}}, "no"},
		{"no Postfix to compare with", measurement{Bsmtpd: []float64{89.9}, Target: target{TimesPostfix: 5}}, ""},
		{"nothing to reach", measurement{Bsmtpd: []float64{89.9}}, ""},
	} {
		if got := c.f.targetMet(); got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

func TestTargetShowsItsRatioToPostfix(t *testing.T) {
	for want, target := range map[string]target{
		"≤ 1/3 of Postfix":                 {FractionOfPostfix: 1. / 3},
		"≤ 0.75 × Postfix":                 {FractionOfPostfix: 0.75},
		"≤ 1.25 × Postfix, +5 % for noise": {FractionOfPostfix: 1.25, Noise: 0.05},
	} {
		if got := target.String(); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestRatioIsAgainstTheBetterPeer(t *testing.T) {
	for unit, want := range map[string]string{"messages/s": "0.25 × Postfix", "s": "0.5 × Exim"} {
		m := measurement{Unit: unit, Bsmtpd: []float64{1}, Postfix: []float64{4}, Exim: []float64{2}}
		if got := m.cells()[5]; got != want {
			t.Errorf("%s: %q, want %q", unit, got, want)
		}
	}
}

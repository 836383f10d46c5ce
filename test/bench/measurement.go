package main

import (
	"fmt"
	"math"
	"strings"
)

// maxFailureLen limits the length of an error message in the results table. The log output has the full text.
const maxFailureLen = 200

// measurement is one row of the results table.
type measurement struct {
	Scenario string    `json:"scenario"`
	Name     string    `json:"figure"`
	Unit     string    `json:"unit"`
	Bsmtpd   []float64 `json:"bsmtpd,omitempty"` // one value per round
	Postfix  []float64 `json:"postfix,omitempty"`
	Exim     []float64 `json:"exim,omitempty"`
	Target   target    `json:"target,omitzero"`
	Note     string    `json:"note,omitempty"`
	Skipped  string    `json:"skipped,omitempty"` // why the scenario was skipped
	Failed   string    `json:"failed,omitempty"`

	floor []float64 // reported in separate rows; see floorMeasurements
}

// target is the performance goal of a measurement. Zero fields are ignored.
type target struct {
	AtLeast            float64 `json:"at_least,omitempty"`
	AtMost             float64 `json:"at_most,omitempty"`
	TimesPostfix       float64 `json:"times_postfix,omitempty"`  // minimum ratio of bsmtpd to Postfix
	FractionOfPostfix  float64 `json:"part_postfix,omitempty"`   // maximum ratio of bsmtpd to Postfix
	FractionOfBestPeer float64 `json:"part_best_peer,omitempty"` // maximum ratio of bsmtpd to the better of Postfix and Exim
	Noise              float64 `json:"noise,omitempty"`          // fraction by which the ratio may exceed FractionOfPostfix
}

func (t target) String() string {
	switch {
	case t.Noise != 0:
		exact := t
		exact.Noise = 0
		return fmt.Sprintf("%s, +%s %% for noise", exact, formatNumber(100*t.Noise))
	case t.AtLeast != 0:
		return "≥ " + formatNumber(t.AtLeast)
	case t.AtMost != 0:
		return "≤ " + formatNumber(t.AtMost)
	case t.TimesPostfix != 0:
		return "≥ " + formatNumber(t.TimesPostfix) + " × Postfix"
	case t.FractionOfPostfix > 0.5:
		return "≤ " + formatNumber(t.FractionOfPostfix) + " × Postfix"
	case t.FractionOfPostfix != 0:
		return fmt.Sprintf("≤ 1/%s of Postfix", formatNumber(1/t.FractionOfPostfix))
	case t.FractionOfBestPeer != 0:
		return fmt.Sprintf("≤ 1/%s of the better peer", formatNumber(1/t.FractionOfBestPeer))
	}
	return ""
}

// targetMet returns "yes", "within noise" or "no", or "" if there is no target or no data to compare with it.
func (m measurement) targetMet() string {
	t, value, ratio := m.Target, median(m.Bsmtpd), m.ratio(m.Postfix)
	var ok bool
	switch {
	case len(m.Bsmtpd) == 0:
		return ""
	case t.AtLeast != 0:
		ok = value >= t.AtLeast
	case t.AtMost != 0:
		ok = value <= t.AtMost
	case ratio == 0:
		return ""
	case t.FractionOfBestPeer != 0 && len(m.Exim) > 0:
		_, best := m.bestPeer()
		ok = m.ratio(best) <= t.FractionOfBestPeer
	case t.TimesPostfix != 0:
		ok = ratio >= t.TimesPostfix
	case t.FractionOfPostfix != 0:
		ok = ratio <= t.FractionOfPostfix
		if !ok && ratio <= t.FractionOfPostfix*(1+t.Noise) {
			return "within noise"
		}
	default:
		return ""
	}
	if ok {
		return "yes"
	}
	return "no"
}

// bestPeer returns the name and values of the peer with the better median: the higher rate, or else the lower cost.
func (m measurement) bestPeer() (name string, values []float64) {
	isRate, eximIsHigher := strings.HasSuffix(m.Unit, "/s"), median(m.Exim) > median(m.Postfix)
	if len(m.Exim) > 0 && (len(m.Postfix) == 0 || eximIsHigher == isRate) {
		return "Exim", m.Exim
	}
	return "Postfix", m.Postfix
}

// ratio returns bsmtpd's median divided by that of a peer's values, or 0 if either is missing.
func (m measurement) ratio(peer []float64) float64 {
	p := median(peer)
	if p == 0 || len(m.Bsmtpd) == 0 {
		return 0
	}
	return median(m.Bsmtpd) / p
}

// add appends the named server's value for one round.
func (m *measurement) add(server string, value float64) {
	switch server {
	case "postfix":
		m.Postfix = append(m.Postfix, value)
	case "exim":
		m.Exim = append(m.Exim, value)
	case "floor":
		m.floor = append(m.floor, value)
	default:
		m.Bsmtpd = append(m.Bsmtpd, value)
	}
}

func (m measurement) String() string {
	c := m.cells()
	s := c[1] + ":"
	for i, label := range []string{" bsmtpd ", " Postfix ", " Exim ", ", ratio ", "; target ", ": "} {
		if cell := c[2+i]; cell != "" {
			s += label + cell
		}
	}
	if m.Note != "" {
		s += " (" + m.Note + ")"
	}
	return s
}

// cells returns the measurement's table row, in the column order of tableHeader.
func (m measurement) cells() tableRow {
	name := m.Name
	if m.Unit != "" {
		name += ", " + m.Unit
	}
	c := tableRow{m.Scenario, name, formatValues(m.Bsmtpd), formatValues(m.Postfix), formatValues(m.Exim), "", m.Target.String(), m.targetMet()}
	peer, values := m.bestPeer()
	if r := m.ratio(values); r != 0 {
		c[5] = formatNumber(r) + " × " + peer
	}
	switch {
	case m.Skipped != "":
		c[2] = "skipped: " + m.Skipped
	case m.Failed != "":
		reason := strings.ReplaceAll(m.Failed, "\n", " ")
		c[2] = "failed: " + reason[:min(len(reason), maxFailureLen)]
	}
	return c
}

// formatValues formats the median of v, followed by the range if there are several values.
func formatValues(v []float64) string {
	switch len(v) {
	case 0:
		return ""
	case 1:
		return formatNumber(v[0])
	}
	lo, hi := v[0], v[0]
	for _, x := range v {
		lo, hi = min(lo, x), max(hi, x)
	}
	return fmt.Sprintf("%s (%s–%s)", formatNumber(median(v)), formatNumber(lo), formatNumber(hi))
}

// formatNumber formats v with three significant digits and commas as thousands separators.
func formatNumber(v float64) string {
	if v == 0 {
		return "0"
	}
	if a := math.Abs(v); a < 1000 {
		digits := max(0, 2-int(math.Floor(math.Log10(a))))
		s := fmt.Sprintf("%.*f", digits, v)
		if strings.Contains(s, ".") {
			s = strings.TrimRight(strings.TrimRight(s, "0"), ".")
		}
		return s
	}
	scale := math.Pow(10, math.Floor(math.Log10(math.Abs(v)))-2)
	s := fmt.Sprintf("%.0f", math.Round(v/scale)*scale)
	for i := len(s) - 3; i > 0; i -= 3 {
		s = s[:i] + "," + s[i:]
	}
	return s
}

package policy

import (
	"cmp"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"bsmtpd/mail"
)

// Signal is one contribution to a spam score. The Note of a scored Finding has the form "NAME: DETAIL" or "NAME".
//
// The history and the summary header store a message's signals as its reason, in the form "NAME: DETAIL (2.5), NAME
// (-0.5)". Such a reason has CauseSpam, and its Explanation has the signals.
type Signal struct {
	Name   string // a fixed text, such as "SPF fail", by which the portal finds the translation
	Detail string // what it applies to, such as a domain
	Points float64
}

// ContentSignal is the name of the built-in classifier's signal.
const ContentSignal = "content"

// SenderStage is the name of the stage that scores the sender.
const SenderStage = "sender"

// Limits on a reason that lists signals, in bytes. The history keeps 300.
const (
	maxSignalsText = 290
	maxSignalName  = 60
	minDetail      = 16 // a detail is omitted rather than shortened further
)

// Signals returns the signals of the scored findings, in order, with their points rounded to tenths.
func Signals(findings []Finding) (signals []Signal) { //textmatch: splits the format NAME: DETAIL
	for _, f := range findings {
		points := math.Round(f.Score*10) / 10
		if f.Class != Scored || points == 0 {
			continue
		}
		note := strings.Map(func(r rune) rune { // brackets are reserved for the points
			if r == '(' || r == ')' || r == '[' || r == ']' {
				return -1
			}
			return r
		}, mail.ReplaceUnprintable(f.Note, '?'))
		name, detail, _ := strings.Cut(note, ": ")
		if f.Stage == "words" {
			name, detail = ContentSignal, note
		}
		if signals == nil {
			signals = make([]Signal, 0, len(findings))
		}
		signals = append(signals, Signal{cmp.Or(name, f.Stage), detail, points})
	}
	return signals
}

// FormatSignals lists signals as a reason, with the highest points first. If the text would be too long, it shortens
// the details. If that is not enough, it omits the weakest signals.
func FormatSignals(signals []Signal) string {
	signals = slices.Clone(signals)
	slices.SortStableFunc(signals, func(a, b Signal) int { return cmp.Compare(b.Points, a.Points) })
	for limit := maxSignalsText; ; limit -= minDetail / 2 {
		text := make([]byte, 0, maxSignalsText)
		for i, s := range signals {
			if i > 0 {
				text = append(text, ", "...)
			}
			text = append(text, shorten(s.Name, maxSignalName)...)
			if s.Detail != "" && limit >= minDetail {
				text = append(append(text, ": "...), shorten(s.Detail, limit)...)
			}
			text = append(strconv.AppendFloat(append(text, " ("...), s.Points, 'f', 1, 64), ')')
		}
		if len(text) <= maxSignalsText {
			return string(text)
		}
		if limit < minDetail {
			weakest := slices.MinFunc(signals, func(a, b Signal) int { return cmp.Compare(math.Abs(a.Points), math.Abs(b.Points)) })
			i := max(slices.Index(signals, weakest), 0)
			signals = slices.Delete(signals, i, i+1)
		}
	}
}

// signalsForSender lists the signals that an SMTP reply may reveal. It omits those in the message's favor and the
// details of the sender stage, which would disclose the account's correspondents and other domains. It also omits the
// classifier's words, because every server on the way back logs the reply.
func signalsForSender(findings []Finding) string { //textmatch: splits the format NAME: DETAIL
	findings = slices.DeleteFunc(slices.Clone(findings), func(f Finding) bool { return f.Score < 0 })
	for i := range findings {
		switch f := &findings[i]; f.Stage {
		case SenderStage:
			f.Note, _, _ = strings.Cut(f.Note, ": ")
		case "words":
			f.Note = ""
		}
	}
	return FormatSignals(Signals(findings))
}

// shorten cuts s to about limit bytes, and marks the cut.
func shorten(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	return mail.CloseContent(mail.Truncate(s, limit-len("...")) + "...")
}

// signalText matches the first signal in a list. The summary header has square brackets in place of parentheses. A
// semicolon ends the list.
var signalText = regexp.MustCompile(`^([^()\[\]]+) [(\[](-?\d{1,9}\.\d)[)\]](?:, |; .*|$)`)

// parseSignals reverses FormatSignals. It returns nil if reason does not start with a list of signals.
func parseSignals(reason string) (signals []Signal) { //textmatch: decodes a list, whatever its words
	for reason != "" {
		m := signalText.FindStringSubmatch(reason)
		if m == nil {
			return nil
		}
		name, detail, _ := strings.Cut(m[1], ": ")
		points, _ := strconv.ParseFloat(m[2], 64) // the pattern admits only valid numbers
		signals = append(signals, Signal{name, detail, points})
		reason = reason[len(m[0]):]
	}
	return signals
}

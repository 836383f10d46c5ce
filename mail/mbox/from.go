package mbox

import (
	"bytes"
	netmail "net/mail"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// A line that starts with "From " starts a message if it has the form of a From_ line and a message header follows.
// The form is a sender and a date in any notation, or after a blank line also a sender alone. A line with the date of
// RFC 4155 needs no header, because Dovecot starts a message there too.

var (
	// datedPattern matches a sender followed by a year or by three joined numbers, unless a colon introduces a quote.
	datedPattern  = regexp.MustCompile(`^From \S* .*(\pN{4}|\pN[:./-]\pN+[:./-]\pN)(.*[^:\s])?\s*$`)
	senderPattern = regexp.MustCompile(`^From\s*(-|MAILER-DAEMON|(\S+@\S*[^:,.\s]))?\s*$`)
	fieldPattern  = regexp.MustCompile(`^[!-9;-~]+:`) // RFC 5322 section 2.2
	clockPattern  = regexp.MustCompile(`\pN:\pN\pN`)
)

// boundary is the result of examining a line that may start a message.
type boundary struct {
	split     bool // the line starts a message
	ambiguous bool // the opposite is also plausible
	standard  bool // the line has the form of RFC 4155, or is one of the usual ones without a date
}

// fileStyle is the form of a file's first From_ line.
type fileStyle int

const (
	otherDate fileStyle = iota
	ctimeDate           // other lines need a date that FromLineDate reads, because the file's writer follows RFC 4155
	noDate              // the sender may have any form
)

func styleOf(line []byte) fileStyle {
	switch {
	case hasCtime(line):
		return ctimeDate
	case datedPattern.Match(line):
		return otherDate
	}
	return noDate
}

func hasCtime(line []byte) bool {
	words := strings.Fields(string(line))
	_, ok := parseCtime(words[max(slices.IndexFunc(words, isWeekday), 0):])
	return ok
}

// classify examines the "From " line at the start of text, which continues with up to MaxLineBytes of the file.
func classify(text []byte, afterBlank bool, style fileStyle) boundary {
	line, rest, _ := bytes.Cut(text, []byte("\n"))
	sender, dated, hasField := senderPattern.FindSubmatch(line), datedPattern.Match(line), fieldPattern.Match(rest)
	if hasCtime(line) {
		return boundary{split: true, ambiguous: !hasField, standard: true}
	}
	if afterBlank && sender != nil && sender[2] == nil { // as Thunderbird writes it
		return boundary{split: true, ambiguous: !hasField, standard: true}
	}
	hasForm, hasHeader := dated || afterBlank && (sender != nil || style == noDate), startsWithHeader(rest, len(text) == MaxLineBytes)
	if _, readable := FromLineDate(string(line)); hasForm && hasHeader && (readable || style != ctimeDate) {
		return boundary{split: true, ambiguous: !afterBlank}
	}
	return boundary{ambiguous: hasHeader || hasForm && hasField || dated && afterBlank && clockPattern.Match(line)}
}

// startsWithHeader reports whether text starts with header fields that include a usual one. If text is truncated, it
// is enough that the fields fill it.
func startsWithHeader(text []byte, truncated bool) bool {
	fields := 0
	for line := range bytes.Lines(text) {
		switch name := fieldName(line); {
		case fields > 0 && (isContinuation(line) || truncated && line[len(line)-1] != '\n'):
		case bytes.HasPrefix(line, []byte(">From ")): // the From_ line of an earlier delivery
		case !fieldPattern.Match(line):
			return false
		case slices.Contains([]string{"from", "to", "date", "subject", "message-id", "received", "return-path", "delivered-to"}, name),
			isStateField(name) && name != "status":
			return true
		default:
			fields++
		}
	}
	return truncated && fields > 0
}

func isWeekday(word string) bool {
	return len(word) == 3 && slices.Contains([]string{"mon", "tue", "wed", "thu", "fri", "sat", "sun"}, strings.ToLower(word))
}

// FromLineDate parses the date at the end of a From_ line, if it is in the notation of RFC 4155, RFC 5322 or ISO 8601.
// Without a zone, it is local time.
func FromLineDate(line string) (time.Time, bool) {
	const maxWords = 16
	words := strings.Fields(line)
	for i := range min(len(words), maxWords) {
		if t, ok := parseCtime(words[i:]); ok {
			return t, true
		}
	}
	for i := range min(len(words), maxWords) {
		date := strings.Join(words[i:], " ")
		if t, err := netmail.ParseDate(date); err == nil {
			return t, true
		}
		for _, layout := range []string{time.RFC3339, time.DateTime + " -0700", time.DateTime} {
			if t, err := time.ParseInLocation(layout, date, time.Local); err == nil {
				return t, true
			}
		}
	}
	return time.Time{}, false
}

// parseCtime parses the words of "Thu Nov 29 22:33:52 2001", with optional seconds and an optional zone before or after
// the year.
func parseCtime(words []string) (time.Time, bool) {
	if len(words) < 5 || !isWeekday(words[0]) {
		return time.Time{}, false
	}
	clock, year, zone := words[3], "", time.Local
	if strings.Count(clock, ":") == 1 {
		clock += ":00"
	}
	for _, word := range words[4:] {
		if t, err := time.Parse("-0700", word); err == nil {
			_, offset := t.Zone()
			zone = time.FixedZone("", offset)
		} else if word == "UTC" || word == "GMT" {
			zone = time.UTC
		} else if n, err := strconv.ParseUint(word, 10, 32); err == nil && n != 0 && year == "" {
			year = word
		}
	}
	t, err := time.ParseInLocation("Jan 2 15:04:05 2006", strings.Join([]string{words[1], words[2], clock, year}, " "), zone)
	return t, err == nil
}

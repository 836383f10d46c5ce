package wire

import (
	"regexp"
	"strings"

	"bsmtpd/mail"
)

// Retold is a message as Outlook and others forward it: without its header.
type Retold struct{ From, To string }

// maxForwardedHeaderGap is how many lines below its sender the recipient of such a message stands.
const maxForwardedHeaderGap = 8

// RetoldIn finds the first such message in a text.
func RetoldIn(text string) *Retold {
	var from string
	linesSinceFrom := 0
	for line := range strings.Lines(text) {
		linesSinceFrom++
		name, value, ok := strings.Cut(strings.TrimLeft(line, "> \t|*"), ":")
		if !ok {
			continue
		}
		a := firstAddress(value)
		switch strings.ToLower(strings.Trim(name, "* ")) {
		case "from", "van", "von", "de":
			if a != "" {
				from, linesSinceFrom = a, 0
			}
		case "to", "aan", "an", "à":
			if a != "" && from != "" && linesSinceFrom <= maxForwardedHeaderGap {
				return &Retold{from, a}
			}
		}
	}
	return nil
}

// firstAddress is the first word that is an address; empty: there is none.
func firstAddress(text string) string {
	for _, word := range strings.FieldsFunc(text, func(r rune) bool { return strings.ContainsRune(" \t\r\n<>[]()\";,*", r) }) {
		if a, err := mail.ParseAddress(strings.TrimPrefix(word, "mailto:")); err == nil {
			return string(a)
		}
	}
	return ""
}

var (
	receivedPattern     = regexp.MustCompile(`(?mi)^[>| \t]*Received:`)
	inlineHeaderPattern = regexp.MustCompile(`[ \t]((?:Received|Return-Path|From|To|Cc|Subject|Date|Message-ID|MIME-Version|Authentication-Results|DKIM-Signature|Content-[A-Za-z-]+|X-[A-Za-z-]+): )`)
)

// HeaderLines gives each field of a header a line of its own again, where a web form or a telephone has made one
// line of all. Other texts stay as they are.
func HeaderLines(text string) string {
	if receivedPattern.MatchString(text) {
		return text
	}
	if lines := inlineHeaderPattern.ReplaceAllString(text, "\n$1"); receivedPattern.MatchString(lines) {
		return lines
	}
	return text
}

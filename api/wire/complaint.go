package wire

import (
	"regexp"
	"strings"

	"bsmtpd/mail"
)

// InlineForward holds the sender and recipient of a message that was forwarded inline without its original headers, as
// Outlook and other clients do.
type InlineForward struct{ From, To string }

// maxForwardedHeaderGap is the maximum number of lines from the From line to the To line of an inline forward.
const maxForwardedHeaderGap = 8

// FindInlineForward returns the addresses of the first inline-forwarded message in text, or nil if there is none.
func FindInlineForward(text string) *InlineForward {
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
				return &InlineForward{from, a}
			}
		}
	}
	return nil
}

// firstAddress returns the first email address in text, or "" if there is none.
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

// HeaderLines restores the line breaks between header fields that a web form or a phone has joined into one line.
// Other text is returned unchanged.
func HeaderLines(text string) string {
	if receivedPattern.MatchString(text) {
		return text
	}
	if lines := inlineHeaderPattern.ReplaceAllString(text, "\n$1"); receivedPattern.MatchString(lines) {
		return lines
	}
	return text
}

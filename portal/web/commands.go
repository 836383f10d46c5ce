package web

import (
	"regexp"
	"strings"
)

// ShellQuote quotes s as a single shell word if it contains special characters.
func ShellQuote(s string) string {
	if strings.Trim(s, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789@.-_/+") == "" {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

// advicePart is prose and the command that follows it, if any. Both are plain text, which the template escapes.
type advicePart struct{ Text, Command string }

// commandPattern matches a command that is quoted, or that is introduced as one and runs to the end of its clause.
var commandPattern = regexp.MustCompile(`"(bsmtpd [^"]+)"|'(bsmtpd [^']+)'|\((bsmtpd [^)]+)\)` +
	`|(?:^|: |\b(?:run|with|or|see) )((?:bsmtpd [a-z]|journalctl -|du -)(?:\([^)]*\)|[^(])*?)(?:[;,] |\)| \(|\.(?: |$)| or |$)`)

// SplitCommands separates the commands in advice from the prose around them.
func SplitCommands(text string) (parts []advicePart) {
	for {
		m := commandPattern.FindStringSubmatchIndex(text)
		if m == nil {
			return append(parts, advicePart{Text: text})
		}
		group := 1
		for m[2*group] < 0 {
			group++
		}
		from, to := m[2*group], m[2*group+1]
		command := text[from:to]
		if group <= 2 { // drop the quotes
			from, to = m[0], m[1]
		}
		parts, text = append(parts, advicePart{text[:from], command}), text[to:]
	}
}

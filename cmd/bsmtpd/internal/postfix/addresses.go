package postfix

import "strings"

// SplitAddresses returns the destinations in the value of an alias. As in Postfix, the value is an RFC 822 address
// list in which white space also separates addresses, so comments and display names are dropped. A word that starts
// with # ends the list, as in SplitList.
func SplitAddresses(s string) []string {
	var words []string
	var word strings.Builder
	phrase := 0 // the index of the first word that a following <address> makes part of its display name
	endWord := func() {
		if word.Len() > 0 {
			words = append(words, word.String())
			word.Reset()
		}
	}
	quoted, comments := false, 0
	for i := 0; i < len(s); i++ {
		switch c := s[i]; {
		case comments > 0 && c == '\\':
			i++
		case !quoted && c == '(':
			comments++
		case comments > 0:
			if c == ')' {
				comments--
			}
		case quoted && c == '\\' && i+1 < len(s):
			word.WriteString(s[i : i+2])
			i++
		case quoted || c == '"':
			quoted = quoted != (c == '"')
			word.WriteByte(c)
		case c == '#' && word.Len() == 0:
			return words
		case c == ',' || c == '>':
			endWord()
			phrase = len(words)
		case c == ' ' || c == '\t':
			endWord()
		case c == '<':
			endWord()
			if phrase < len(words) && !strings.HasPrefix(words[phrase], "|") { // in a command, < redirects the input
				words = words[:phrase]
			}
		default:
			word.WriteByte(c)
		}
	}
	endWord()
	return words
}

package fault

import "regexp"

// This file finds SMTP reply codes in text by their syntax (RFC 5321 section 4.2, RFC 3463).

// firstCodes matches a text up to the end of its first reply code and enhanced status code.
var firstCodes = regexp.MustCompile(`^(.*?: )??[45]\d\d (?:[45]\.\d+\.\d+ )?`)

// Display returns the text of a failure as listings show it. A generated reply loses its codes, so that it is not taken
// for a server's.
func (i Info) Display(text string) string {
	if !i.IsGenerated() {
		return text
	}
	m := firstCodes.FindStringSubmatch(text)
	if m == nil {
		return text
	}
	return m[1] + text[len(m[0]):]
}

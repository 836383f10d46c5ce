package mail

import (
	"regexp"
	"slices"
	"strings"
)

// This file finds the quoted content in the reasons and replies that release 1.2 or earlier stored without marks.

// legacyQuote locates one kind of quote.
type legacyQuote struct {
	keywords []string       // the pattern is tried only on text that contains one of these, which is much faster
	pattern  *regexp.Regexp // its two groups are the text that stays before and after the quote
}

// newLegacyQuote compiles a pattern in which KEYWORD stands for any of the keywords.
func newLegacyQuote(pattern string, keywords ...string) legacyQuote {
	pattern = strings.Replace(pattern, "KEYWORD", "(?:"+strings.Join(keywords, "|")+")", 1)
	return legacyQuote{keywords, regexp.MustCompile(pattern)}
}

var legacyQuotes = []legacyQuote{
	newLegacyQuote(`()KEYWORD.*?( [(\[]-?\d+\.\d[)\]]|$)`, "words: '"),
	newLegacyQuote(`(KEYWORD)[^(\[]*( [(\[]-?\d+\.\d[)\]])`, "DKIM pass: ", "DKIM fail: ", "DMARC pass: ", "DMARC fail: ",
		" domain: ", "null MX: ", "no mail server: ", "another TLD: ", " reputation: ", " correspondent: "),
	newLegacyQuote(`(KEYWORD).*()`, "accept this file type: "),
	newLegacyQuote(`().*( \[[a-z-]+KEYWORD)`, "-programs]", "-renamed]", "-documents]", "-applications]", "-names]", "-files]", "-macros]"),
	newLegacyQuote(`()<.*>(KEYWORD)`, ": not allowed as your From"),
}

// hideLegacyContent is HideContent for text without marks.
func hideLegacyContent(text string) string {
	for _, q := range legacyQuotes {
		if slices.ContainsFunc(q.keywords, func(keyword string) bool { return strings.Contains(text, keyword) }) {
			text = q.pattern.ReplaceAllString(text, "${1}"+HiddenContent+"${2}")
		}
	}
	return text
}

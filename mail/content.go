package mail

import "strings"

// Reasons and replies may quote the content of a message: words of its subject or body, file names, links or the From
// address. The code that adds such a quote marks it with MarkContent. The marks are stored with the text. Readers of
// stored text apply HideContent, unless the viewer may read the message.

// The marks are ASCII, because the filter's header stores them too.
const (
	contentStart = "<|"
	contentEnd   = "|>"
)

// endMarkEscaper keeps a quote from ending itself. Headers and replies write the separator in file paths as ">".
var endMarkEscaper = strings.NewReplacer(contentEnd, "| >", "|›", "| ›")

// HiddenContent is the text that HideContent leaves in place of a quote.
const HiddenContent = "<hidden>"

// MarkContent marks text as a quote from a message. Empty text stays empty.
func MarkContent[S ~string](text S) string {
	if text == "" {
		return ""
	}
	return contentStart + endMarkEscaper.Replace(string(text)) + contentEnd
}

// CloseContent ends the last quote of text if truncation has removed its end mark.
func CloseContent(text string) string {
	if strings.LastIndex(text, contentStart) > strings.LastIndex(text, contentEnd) {
		return text + contentEnd
	}
	return text
}

// HideContent replaces each quote in text with HiddenContent. A quote without an end mark extends to the end of text.
func HideContent(text string) string {
	if !strings.Contains(text, contentStart) {
		return hideLegacyContent(text)
	}
	var b strings.Builder
	for {
		before, quote, found := strings.Cut(text, contentStart)
		b.WriteString(before)
		if !found {
			return b.String()
		}
		b.WriteString(HiddenContent)
		_, text, _ = strings.Cut(quote, contentEnd)
	}
}

// RevealContent returns text with its quotes, but without their marks.
func RevealContent(text string) string {
	return strings.ReplaceAll(strings.ReplaceAll(text, contentStart, ""), contentEnd, "")
}

// ShowContent applies RevealContent if the viewer may read the message, and otherwise HideContent.
func ShowContent(text string, mayRead bool) string {
	if mayRead {
		return RevealContent(text)
	}
	return HideContent(text)
}

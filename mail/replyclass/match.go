package replyclass

import (
	"slices"
	"strconv"
	"strings"
	"unicode"

	"bsmtpd/mail"
)

// allOf matches a reply that contains one phrase of each list. Phrases are in the form that normalize produces. A
// phrase matches at the start of a word ("phish" matches "phishing"). If it ends with a digit or a space, the word
// must end there too.
type allOf [][]string

func (r *rule) matches(stage Stage, text string) bool {
	if r.stages != nil && !slices.Contains(r.stages, stage) {
		return false
	}
	for _, phrases := range r.match {
		if !slices.ContainsFunc(phrases, func(phrase string) bool { return containsPhrase(text, phrase) }) {
			return false
		}
	}
	return true
}

func containsPhrase(text, phrase string) bool {
	if !strings.Contains(text, phrase) { // the usual case, which needs no concatenation
		return false
	}
	if unicode.IsDigit(rune(phrase[len(phrase)-1])) {
		phrase += " "
	}
	return strings.Contains(text, " "+phrase)
}

// synonyms replaces variants of a wording with the one that the rules use.
var synonyms = strings.NewReplacer(
	" don t", " do not",
	" doesn t", " does not",
	" can t relay", " cannot relay",
	" no relaying", " does not relay",
	" relaying is", " relay",
	" relaying", " relay",
	" is required", " required",
	" needed", " required",
	" emails", " mails",
	" gray", " grey",
)

// normalize returns a reply in the form " #550 5.1.1 user unknown $": its code, its enhanced status code, its
// lower-cased words with synonyms replaced, and an end mark. Email addresses are omitted, so that one such as
// relay@spf.example matches no rule.
func normalize(r mail.Reply) string {
	var b strings.Builder
	b.WriteString(" #" + strconv.Itoa(r.Code) + " ")
	if r.Status != (mail.Status{}) {
		b.WriteString(r.Status.String() + " ")
	}
	for word := range strings.FieldsSeq(strings.ToLower(r.Text)) {
		if path, _, hasQuery := strings.Cut(word, "?"); hasQuery && strings.Contains(path, "://") {
			word = path
		}
		if strings.Contains(word, "@") {
			continue
		}
		writeNormalized(&b, word)
	}
	return synonyms.Replace(b.String()) + "$"
}

// writeNormalized writes each run of letters and digits in word, followed by a space. A dot within a run is kept.
// This preserves enhanced status codes with a component above 255, which mail.Status cannot hold.
func writeNormalized(b *strings.Builder, word string) {
	runes := []rune(word)
	inWord := false
	for i, r := range runes {
		isAlnum := func(j int) bool {
			return j >= 0 && j < len(runes) && (unicode.IsLetter(runes[j]) || unicode.IsDigit(runes[j]))
		}
		if isAlnum(i) || r == '.' && isAlnum(i-1) && isAlnum(i+1) {
			b.WriteRune(r)
			inWord = true
		} else if inWord {
			b.WriteByte(' ')
			inWord = false
		}
	}
	if inWord {
		b.WriteByte(' ')
	}
}

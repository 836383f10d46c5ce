package main

import (
	"bytes"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"bsmtpd/filter/classifier"
	"bsmtpd/mail/mimeparse"
)

// message is a labeled training message.
type message struct {
	source   string
	origin   string // its mailing list, or else the sender's domain
	spam     bool
	weight   float64               // 0 if the message is only used for evaluation
	language string                // set only for an example
	summary  mimeparse.Summary     // of the unmodified message
	features classifier.FeatureSet // after stripArtifacts, without duplicates
}

// newMessage parses a message and extracts its features.
func newMessage(source string, data []byte, spam bool, weight float64) *message {
	summary, _ := mimeparse.Summarize(bytes.NewReader(data), mimeparse.Primary) // reading from memory cannot fail
	return &message{source: source, origin: source + " " + messageOrigin(summary.Header), spam: spam, weight: weight, summary: summary, features: distinctFeatures(stripArtifacts(summary))}
}

// distinctFeatures returns the first occurrence of each feature in each version of a message.
func distinctFeatures(summary *mimeparse.Summary) classifier.FeatureSet {
	set := classifier.Features(summary)
	for i, words := range set.Versions {
		seen := map[uint64]bool{}
		set.Versions[i] = slices.Clone(slices.DeleteFunc(words, func(f classifier.Feature) bool {
			repeated := seen[f.ID]
			seen[f.ID] = true
			return repeated
		}))
	}
	return set
}

// allFeatures returns the traits and the words of all versions.
func (m *message) allFeatures() []classifier.Feature {
	return append(slices.Concat(m.features.Versions...), m.features.Traits...)
}

// newCollected is newMessage for mail from a public collection. Spam is not trained on unless it is English: the
// collections have little wanted mail in other languages, so the model would learn the language as a sign of spam.
func newCollected(source string, data []byte, spam bool, weight float64) *message {
	m := newMessage(source, data, spam, weight)
	if spam && isNonEnglish(&m.summary) {
		m.weight = 0
	}
	return m
}

// messageOrigin returns a message's mailing list or sender domain. Messages of one origin share features that do
// not generalize to other mail.
func messageOrigin(h mimeparse.Header) string {
	for _, name := range []string{"List-Id", "X-Beenthere", "Mailing-List"} {
		if list := h.Get(name); list != "" {
			return list
		}
	}
	if from := h.Addresses("From"); len(from) > 0 {
		return from[0].Domain()
	}
	return ""
}

// keywordPattern matches any of several keywords, ignoring case.
type keywordPattern struct {
	re       *regexp.Regexp
	keywords []string
}

// newKeywordPattern compiles a regular expression of lowercase ASCII keywords. It may use only |, \b and \. as syntax.
func newKeywordPattern(expr string) keywordPattern {
	plain := strings.NewReplacer(`\b`, "", `\.`, ".").Replace(expr)
	return keywordPattern{regexp.MustCompile("(?i)" + expr), strings.Split(plain, "|")}
}

// replace replaces all matches in text. The regular expression is slow, so it runs only if text contains a keyword.
func (p keywordPattern) replace(text, replacement string) string {
	folded := strings.ToLower(strings.ToUpper(text)) // also maps U+017F to "s", as the regular expression does
	for _, keyword := range p.keywords {
		if strings.Contains(folded, keyword) {
			return p.re.ReplaceAllString(text, replacement)
		}
	}
	return text
}

// Patterns for text that is peculiar to a collection, such as who collected or anonymized it, and when.
var (
	collectorPattern = newKeywordPattern(`spamassassin|sightings|netnoteinc|jmason|taint\.org|sourceforge|freshrpms|exmh|` +
		`zzzz|yyyy|ilug|\bfork\b|\brazor\b|linux\.ie|deathtospam|\bjose\b|monkey|bruce|guenter|untroubled|john doe|michael|marcy|stowe|baddomain|redacted|mozilla|firefox`)
	// brandPattern matches names that are mostly in spam here, but common in wanted mail elsewhere.
	brandPattern = newKeywordPattern(`whatsapp|usaa|american express|\bamex\b|wells fargo|bank of america|\bchase\b|paypal|wetransfer|docusign|\bdhl\b|fedex|netflix`)
	datePattern  = regexp.MustCompile(`(?i)\b(jan(uary)?|feb(ruary)?|mar(ch)?|apr(il)?|june?|july?|aug(ust)?|sept?(ember)?|oct(ober)?|` +
		`nov(ember)?|dec(ember)?|(mon|tues?|wed(nes)?|thu(rs)?|fri|satur|sun)(day)?|(199|20[012])[0-9])\b`)
	// feedPattern matches the lines that the collectors' software added to news feed items.
	feedPattern = regexp.MustCompile(`(?m)^(URL|Date|Supplied by):.*$`)
)

// stripArtifacts returns a copy of a message without the text and links that identify its collection.
func stripArtifacts(summary mimeparse.Summary) *mimeparse.Summary {
	summary.Header, summary.Texts = slices.Clone(summary.Header), slices.Clone(summary.Texts)
	for i, f := range summary.Header {
		if strings.EqualFold(f.Name, "Subject") {
			summary.Header[i].Value = brandPattern.replace(collectorPattern.replace(f.Value, ""), "")
		}
	}
	for i := range summary.Texts {
		t := &summary.Texts[i]
		t.Links = slices.Clone(t.Links)
		for j, l := range t.Links {
			if collectorPattern.re.MatchString(l.URL) || strings.Contains(l.URL, "listinfo") {
				t.Links[j].URL = "http://example.com/"
			}
		}
		t.Text = strings.ReplaceAll(t.Text, ".example", ".com")
		t.Text = feedPattern.ReplaceAllString(t.Text, " ")
		t.Text = collectorPattern.replace(t.Text, " ")
		t.Text = brandPattern.replace(t.Text, " ")
		t.Text = datePattern.ReplaceAllString(t.Text, " ")
	}
	return &summary
}

var (
	wordPattern     = regexp.MustCompile(`[\pL']+`)
	stopWordPattern = regexp.MustCompile(`(?i)^(the|and|to|of|you|your|is|this|for|it|that|with|be|are|we|or|on|not|have|our|will|from|at|as|if|by|i|a)$`)
)

// isNonEnglish guesses whether a message is in another language, from its share of English stop words and of
// non-ASCII letters.
func isNonEnglish(summary *mimeparse.Summary) bool {
	words, stopWords, letters, nonASCII := 0, 0, 0, 0
	for i := range summary.Texts {
		for _, w := range wordPattern.FindAllString(summary.Texts[i].Text, 500) {
			words++
			if stopWordPattern.MatchString(w) {
				stopWords++
			}
			for _, r := range w {
				if letters++; r > unicode.MaxASCII {
					nonASCII++
				}
			}
		}
	}
	return words >= 20 && stopWords*10 < words || nonASCII*20 > letters
}

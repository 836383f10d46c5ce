// Package classifier says how much a message looks like unwanted mail, by its words, header and build.
//
// What it knows from the first start is the base, a linear model of words, pairs of words and
// shapes. What customers and operators teach comes on top: counts, which package filter/learned
// keeps for all nodes. Judge puts both together:
//
//	verdict := classifier.Classify(&view, taught) // taught may be nil
//	lesson := classifier.Tokens(&view)         // add 1 to the spam or ham of each, or subtract it
package classifier

import (
	"strings"

	"bsmtpd/mail/mimeparse"
)

// Result is what the classifier says about a message.
type Result struct {
	// Score is above 0 for a message that looks unwanted. Most lie between -2 and 2.
	Score float64
	// Reasons are the strongest ones for that side, in words for people.
	Reasons []string
}

// IsSpam says that the message looks unwanted.
func (r Result) IsSpam() bool { return r.Score > 0 }

// Classify looks at a message. Taught may be nil: then the base judges alone.
func Classify(msg *mimeparse.Summary, store TokenStore) Result { return Base().Classify(msg, store) }

// Classify is Judge with another model than the base.
func (m Model) Classify(msg *mimeparse.Summary, store TokenStore) Result {
	e := extractor{model: m}
	e.extract(msg)
	score := weightUnit*(float64(e.traitSum)+float64(e.wordSum)*Scale(e.knownWords)) - unknownTextDiscount(e.knownWords)
	similarity, tokenScore := 0.0, 0.0
	if store != nil {
		similarity, tokenScore = e.tokens.score(store)
		score += similarity + tokenScore
	}
	return Result{Score: score, Reasons: e.reasons(score > 0, similarity, tokenScore)}
}

// unknownTextDiscount is what speaks for a message of which the base knows hardly a word: a line between people, or a
// language that it was not taught. Its shape alone says little, and nobody misses an unwanted one as much.
func unknownTextDiscount(known int) float64 { return 0.6 * max(0, 1-float64(known)/12) }

// Feature is a word, a pair of words or a shape.
type Feature struct {
	ID   uint64 // below Shapes for a shape
	Text string // for people; may be empty
}

// Features returns what a model goes by, for who makes one. Some stand there several times.
func Features(msg *mimeparse.Summary) []Feature {
	var features []Feature
	e := extractor{features: &features}
	e.extract(msg)
	return features
}

// extractor gathers what a message is judged by.
type extractor struct {
	model    Model
	features *[]Feature // takes all features, where somebody makes a model

	seenWords  [tableSlots / 64]uint64 // words of the model that were met
	wordSum    int                     // of their weights
	knownWords int                     // how many
	seenTraits [NumTraits]bool
	traitSum   int // the sum of their weights
	top        topReasons

	numWords, numQuoted, numChars, numUpper int
	prev, prev2                             uint64 // the words before
	prevOffset                              int    // where the last one stands; -1: it is of a class
	subject, domain                         string
	tokens                                  tokenSet
}

// extract reads all of a message.
func (e *extractor) extract(msg *mimeparse.Summary) {
	e.subject = strings.TrimSpace(msg.Header.Decoded("Subject"))
	e.tokenize(sectionSubject, stripListTag(e.subject))
	longest := 0
	for i := range msg.Texts {
		t := &msg.Texts[i]
		// The same stands there as plain text and as HTML: one of them is enough.
		if i > 0 && t.HTML && len(t.Text) < 2*longest {
			continue
		}
		longest = max(longest, len(t.Text))
		text := stripListFooter(t.Text)
		e.tokenize(sectionLead, leadText(text))
		e.tokenize(sectionBody, text)
	}
	e.addStructureTraits(msg)
}

// addFeature takes a word, and the pair that it makes with the one before. Class: it stands for
// others of its kind.
func (e *extractor) addFeature(sec section, h uint64, text string, start, end int, isClass bool) {
	h |= 1 << 63 // no shape has such a number
	if isClass {
		e.addWeight(h, "")
		start = -1
	} else {
		e.addWeight(h, text[start:end])
	}
	if e.prev != 0 {
		pair := ""
		if start >= 0 && e.prevOffset >= 0 {
			pair = text[e.prevOffset:end]
		}
		e.addWeight(mix(e.prev*fnvPrime^h)|1<<63, pair)
	}
	switch sec {
	case sectionBody:
		e.numWords++
		if !isClass && end-start > 3 {
			e.tokens.words.add(h)
		}
		if e.prev2 != 0 {
			e.tokens.phrases.add(mix(e.prev2*goldenRatio ^ e.prev*fnvPrime ^ h))
		}
	case sectionSubject:
		e.tokens.subject = mix(e.tokens.subject*fnvPrime ^ h)
	}
	e.prev2, e.prev, e.prevOffset = e.prev, h, start
}

// addWeight asks the model about a word, once.
func (e *extractor) addWeight(h uint64, text string) {
	if e.features != nil {
		*e.features = append(*e.features, Feature{h, text})
		return
	}
	w, slot := e.model.lookup(h)
	if w == 0 || e.seenWords[slot/64]&(1<<(slot%64)) != 0 {
		return
	}
	e.seenWords[slot/64] |= 1 << (slot % 64)
	e.wordSum += w
	e.knownWords++
	e.top.addWord(w, text)
}

// addTrait notes a shape, once.
func (e *extractor) addTrait(t trait, present bool) {
	if !present || e.seenTraits[t] {
		return
	}
	e.seenTraits[t] = true
	if e.features != nil {
		*e.features = append(*e.features, Feature{uint64(t), traitDescriptions[t]})
		return
	}
	w := e.model.traitWeight(t)
	e.traitSum += w
	if text := traitDescriptions[t]; text != "" {
		e.top.addTrait(w, text)
	}
}

// leadText returns the first words of a text, by which people decide whether to read on. They count
// once more, as words of their own.
func leadText(text string) string {
	const limit = 200
	if len(text) <= limit {
		return text
	}
	if end := strings.LastIndexAny(text[:limit], " \n"); end > 0 {
		return text[:end]
	}
	return text[:limit]
}

// stripListTag leaves out what mailing lists put before a subject.
func stripListTag(s string) string {
	if start := strings.IndexByte(s, '['); start >= 0 && start < 10 {
		if end := strings.IndexByte(s, ']'); end > start && end < start+30 {
			return s[end+1:]
		}
	}
	return s
}

// maxFooter is how long the footer of a mailing list may be.
const maxFooter = 800

// stripListFooter leaves out what a mailing list adds behind a line across the page: it says
// nothing about the message. It is never more than half of the text, so that nobody hides a
// message there.
func stripListFooter(text string) string {
	from := len(text) - min(len(text)/2, maxFooter)
	for {
		i := strings.Index(text[from:], "\n____________________")
		if i < 0 {
			i = strings.Index(text[from:], "\n--------------------")
		}
		if i < 0 {
			return text
		}
		from += i
		for _, marker := range []string{"mailing list", "listinfo", "nsubscribe"} {
			if strings.Contains(text[from:], marker) {
				return text[:from]
			}
		}
		from++
	}
}

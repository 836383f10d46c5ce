// Package classifier scores how likely a message is to be spam, based on its words, header and structure.
//
// The built-in base [Model] is a linear model of words, word pairs and structural traits, and needs no training. It
// ignores the words of a message in an unknown language, and the original message inside a bounce or report.
// Training by customers and operators adds a [Count] for each token. Package filter/learned replicates these
// counts, and the classifier reads them through a [TokenStore]. [Classify] combines both into a [Result]:
//
//	result := classifier.Classify(&summary, store) // store may be nil
//	tokens := classifier.Tokens(&summary)          // to train, add 1 to each token's spam or ham count
package classifier

import (
	"strings"

	"bsmtpd/mail/mimeparse"
)

// Result is the classification of a message.
type Result struct {
	// Score is positive for a message that appears to be spam. Most scores are between -1 and 2.
	Score float64
	// Reasons describes the strongest evidence for the verdict, for display.
	Reasons []string
}

// IsSpam reports whether the message is classified as spam.
func (r Result) IsSpam() bool { return r.Score > 0 }

// Classify scores a message with the base model and the trained counts in store. If store is nil, it uses only the
// base model.
func Classify(msg *mimeparse.Summary, store TokenStore) Result { return Base().Classify(msg, store) }

// Classify is like the function Classify, but uses m instead of the base model.
func (m Model) Classify(msg *mimeparse.Summary, store TokenStore) Result {
	return new(extractor).classify(m, msg, store)
}

// Classifier classifies one message at a time with the base model, and reuses its memory for the next. The zero value
// is ready to use.
type Classifier struct{ e extractor }

// Classify is like the function Classify.
func (c *Classifier) Classify(msg *mimeparse.Summary, store TokenStore) Result {
	return c.e.classify(Base(), msg, store)
}

func (e *extractor) classify(m Model, msg *mimeparse.Summary, store TokenStore) Result {
	e.reset(m)
	e.wantTokens = store != nil
	e.extract(msg)
	similarity, tokenScore := 0.0, 0.0
	if store != nil {
		similarity, tokenScore = e.tokens.score(store)
	}
	var score float64
	var remarks []string
	if kind := reportKind(msg); kind != "" {
		e.reset(m)
		e.extractText(msg.Header, reportText(msg))
		score, remarks = -reportDiscount, append(remarks, kind)
	}
	if !e.coverage.isKnownLanguage() {
		e.abstain()
		remarks = append(remarks, UnknownLanguage)
	}
	score += weightUnit*(float64(e.traitSum)+float64(e.wordSum)*Scale(e.knownWords)) - unknownTextDiscount(e.knownWords)
	score = max(score, minBaseScore) + similarity + tokenScore
	return Result{Score: score, Reasons: append(remarks, e.reasons(score > 0, similarity, tokenScore)...)}
}

// minBaseScore is the lowest score without training. Phishing often copies the text of wanted mail, so wording must
// not outweigh other evidence, such as a listed link.
const minBaseScore = -1

// unknownTextDiscount returns the amount subtracted from the score of a message with few features known to the model,
// such as a short personal note or text in another language. Structural traits alone are weak evidence, and a false
// positive costs more than missed spam.
func unknownTextDiscount(known int) float64 { return 0.35 * max(0, 1-float64(known)/60) }

// Feature is a word, a word pair or a trait of a message.
type Feature struct {
	ID   uint64 // below NumTraits for a trait
	Text string // for display; may be empty
}

// Features returns the features of a message, for training a model. The result may contain duplicates.
func Features(msg *mimeparse.Summary) []Feature {
	var features []Feature
	e := extractor{features: &features}
	e.extract(msg)
	return features
}

// extractor extracts the features and tokens of a message, and sums the features' weights.
type extractor struct {
	model    Model
	features *[]Feature // if not nil, collects the features instead of scoring them

	seenWords  [tableSlots / 64]uint64 // bitmap of the model slots already counted
	wordSum    int                     // sum of the weights of the counted words
	knownWords int                     // number of counted words
	seenTraits [NumTraits]bool
	traitSum   int // sum of the weights of the seen traits
	top        topReasons
	coverage   coverage

	numWords, numQuoted int
	prev, prev2         uint64 // hashes of the previous two words
	prevOffset          int    // offset of the previous word; -1 if it was replaced by a class
	from                mimeparse.Address
	subject, replyTo    string
	tokens              tokenSet
	wantTokens          bool // if not set, tokens lacks the words and phrases
	batch               batch
}

// reset prepares e for another message.
func (e *extractor) reset(m Model) {
	*e = extractor{}
	e.model = m
}

// extract processes the subject, text parts and structure of a message.
func (e *extractor) extract(msg *mimeparse.Summary) {
	if from := msg.Header.Addresses("From"); len(from) > 0 {
		e.from, e.tokens.sender = from[0], hashString(sectionSubject, from[0].Addr)
	}
	if replyTo := msg.Header.Addresses("Reply-To"); len(replyTo) > 0 {
		e.replyTo = replyTo[0].Addr
	}
	e.extractText(msg.Header, msg.Texts)
	e.addStructureTraits(msg)
}

// extractText processes the subject and the text parts.
func (e *extractor) extractText(h mimeparse.Header, texts []mimeparse.Text) {
	e.addTrait(bias, true)
	e.subject = strings.TrimSpace(h.Decoded("Subject"))
	e.tokenize(sectionSubject, stripListTag(e.subject))
	longest := 0
	for i := range texts {
		t := &texts[i]
		// Skip an HTML part that probably repeats the plain text.
		if i > 0 && t.HTML && len(t.Text) < 2*longest {
			continue
		}
		longest = max(longest, len(t.Text))
		text := stripListFooter(t.Text)
		e.tokenize(sectionLead, leadText(text))
		e.tokenize(sectionBody, text)
	}
}

// wordBit is set in the hashes of words and pairs, which distinguishes them from trait IDs.
const wordBit = 1 << 63

// addFeature adds the word text[start:end] with hash h, and the pair that it forms with the previous word. isClass
// means that h is the hash of a word class, not of the word itself.
func (e *extractor) addFeature(sec section, h uint64, text string, start, end int, isClass bool) {
	h |= wordBit
	if isClass {
		e.addWeight(h, 0, 0)
		start = -1
	} else if f := e.addWeight(h, start, end); sec == sectionBody && countsForCoverage(text[start:end]) {
		e.coverage.words++
		f.coverageWord = 1
	}
	switch pair := mix(e.prev*fnvPrime ^ h); {
	case e.prev == 0:
	case start < 0 || e.prevOffset < 0:
		e.addWeight(pair, 0, 0)
	default:
		if f := e.addWeight(pair, e.prevOffset, end); sec == sectionBody && end-e.prevOffset > 2*minCoverageLen {
			f.coveragePair = 1
		}
	}
	switch sec {
	case sectionBody:
		e.numWords++
		if e.wantTokens && !isClass && end-start > 3 {
			e.tokens.words.add(h)
		}
		if e.wantTokens && e.prev2 != 0 {
			e.tokens.phrases.add(mix(e.prev2*goldenRatio ^ e.prev*fnvPrime ^ h))
		}
	case sectionSubject:
		e.tokens.subject = mix(e.tokens.subject*fnvPrime ^ h)
	}
	e.prev2, e.prev, e.prevOffset = e.prev, h, start
}

// addTrait adds the weight of t if present is true, at most once per message.
func (e *extractor) addTrait(t trait, present bool) {
	if present && !e.seenTraits[t] {
		e.addNewTrait(t)
	}
}

func (e *extractor) addNewTrait(t trait) {
	e.seenTraits[t] = true
	if e.features != nil {
		e.flush() // keeps the features in order
		*e.features = append(*e.features, Feature{uint64(t), traitDescriptions[t]})
		return
	}
	w := e.model.traitWeight(t)
	e.traitSum += w
	if text := traitDescriptions[t]; text != "" {
		e.top.addTrait(w, text)
	}
}

// leadText returns the first words of a text, from which readers decide whether to continue. These words are
// counted a second time, as separate features.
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

// stripListTag removes a mailing list tag such as "[list]" from the start of a subject.
func stripListTag(s string) string {
	if start := strings.IndexByte(s, '['); start >= 0 && start < 10 {
		if end := strings.IndexByte(s, ']'); end > start && end < start+30 {
			return s[end+1:]
		}
	}
	return s
}

// maxFooter is the maximum length in bytes of a mailing list footer.
const maxFooter = 800

// stripListFooter removes a mailing list footer that follows a separator line, because it is unrelated to the
// message. It never removes more than half of the text, so that a spammer cannot hide the message in a footer.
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

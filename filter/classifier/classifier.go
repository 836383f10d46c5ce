// Package classifier scores how likely a message is to be spam, based on its words, header and structure.
//
// The built-in base [Model] weighs words, word pairs and structural traits, and needs no training. It
// ignores the words of a message in an unknown language, and the original message inside a bounce or report.
// Training by customers and operators adds a [Count] for each token. Package filter/learned replicates these
// counts, and the classifier reads them through a [TokenStore]. [Classify] combines both into a [Result]:
//
//	result := classifier.Classify(&summary, store) // store may be nil
//	tokens := classifier.Tokens(&summary)          // to train, add 1 to each token's spam or ham count
package classifier

import (
	"slices"
	"strings"

	"bsmtpd/mail/mimeparse"
)

// Result is the classification of a message.
type Result struct {
	// Score is positive for a message that appears to be spam. Most scores are between -1 and 2.
	Score float64
	// Reasons describes the strongest evidence for the verdict, for display.
	Reasons []string
	// Abstained is set if the model did not score the words, because it lacks their language.
	Abstained bool
}

// IsSpam reports whether the message is classified as spam.
func (r Result) IsSpam() bool { return r.Score > 0 }

// Classify scores a message with the base model and the trained counts in store. If store is nil, it uses only the
// base model. The message is assumed to have an envelope sender.
func Classify(msg *mimeparse.Summary, store TokenStore) Result { return Base().Classify(msg, store) }

// Classify is like the function Classify, but uses m instead of the base model.
func (m Model) Classify(msg *mimeparse.Summary, store TokenStore) Result {
	e := extractor{model: m}
	return e.classify(msg, msg.Report(false), store)
}

// Classifier classifies one message at a time with the base model, and reuses its memory for the next. The zero value
// is ready to use.
type Classifier struct{ e extractor }

// Classify is like the function Classify. report is the result of msg.Report.
func (c *Classifier) Classify(msg *mimeparse.Summary, report mimeparse.Report, store TokenStore) Result {
	c.e.reset(Base())
	return c.e.classify(msg, report, store)
}

// classify scores a message with an extractor that has not been used since its reset.
func (e *extractor) classify(msg *mimeparse.Summary, report mimeparse.Report, store TokenStore) Result {
	e.wantTokens = store != nil
	var remarks []string
	if report == "" || store != nil {
		e.extract(msg)
	}
	similarity, tokenScore := 0.0, 0.0
	if store != nil {
		similarity, tokenScore = e.tokens.score(store)
	}
	if report != "" {
		e.reset(e.model)
		e.isReport = true
		e.extract(msg.WithoutOriginal())
		remarks = append(remarks, string(report))
	}
	abstained := !e.worst.coverage.isKnownLanguage()
	if abstained {
		e.abstain()
		remarks = append(remarks, UnknownLanguage)
	}
	traitScore := weightUnit*float64(e.traitSum) - min(weightUnit*float64(e.traitCredit), maxTraitCredit)
	score := max(traitScore+e.worst.score(), minBaseScore) + similarity + tokenScore
	return Result{Score: score, Reasons: append(remarks, e.reasons(score > 0, similarity, tokenScore)...), Abstained: abstained}
}

// minBaseScore is the lowest score without training, so that the model cannot outweigh other evidence, such as a
// listed link.
const minBaseScore = -1

// maxTraitCredit limits the sum of the traits that indicate wanted mail, such as References, because any sender can add
// them.
const maxTraitCredit = 0.5

// Feature is a word, a word pair or a trait of a message.
type Feature struct {
	ID   uint64 // below NumTraits for a trait
	Text string // for display; may be empty
}

// FeatureSet holds the features of a message, for training a model. The lists are in message order, and may contain
// duplicates.
type FeatureSet struct {
	Traits []Feature
	// Versions holds the words of the HTML parts and those of the plain text parts, if there are any. Each list starts
	// with the words of the subject.
	Versions [][]Feature
}

// Features returns the features of a message that has an envelope sender.
func Features(msg *mimeparse.Summary) (set FeatureSet) {
	e := extractor{features: &set, isReport: msg.Report(false) != ""}
	if e.isReport {
		msg = msg.WithoutOriginal()
	}
	e.extract(msg)
	return set
}

// extractor extracts the features and tokens of a message, and sums the features' weights.
type extractor struct {
	model    Model
	features *FeatureSet // if not nil, collects the features instead of scoring them

	seenWords    [tableSlots / 64]uint64 // bitmap of the model slots that text has counted
	text, worst  wording                 // the version that is being read, and the one with the highest score so far
	seenTraits   [NumTraits]bool
	traitSum     int // of the bias and the seen traits that indicate spam
	traitCredit  int // the negated sum of the other seen traits
	traitReasons topReasons

	wordsLeft   int    // body words that may still be read in this version
	prev, prev2 uint64 // hashes of the previous two words
	prevOffset  int    // offset of the previous word; -1 if it was replaced by a class
	inHTML      bool
	isReport    bool
	author      author
	subject     string
	links       linkFacts
	tokens      tokenSet
	wantTokens  bool // if not set, tokens lacks the words and phrases
	wantPhrases bool // tokens gets the phrases even without wantTokens
	batch       batch
}

// reset prepares e for another message.
func (e *extractor) reset(m Model) {
	*e = extractor{}
	e.model = m
}

// extract processes the subject, text parts and structure of a message.
//
// A mail client shows either the HTML or the plain text, and the sender can make them differ. The two versions are
// therefore read separately, and the one with the higher score counts.
func (e *extractor) extract(msg *mimeparse.Summary) {
	e.author = readAuthor(msg.Header)
	if e.author.Address != (mimeparse.Address{}) {
		e.tokens.sender = hashString(sectionSubject, e.author.Addr)
	}
	e.subject = strings.TrimSpace(msg.Header.Decoded("Subject"))
	hasHTML := slices.ContainsFunc(msg.Texts, func(t mimeparse.Text) bool { return t.HTML })
	e.readVersion(msg.Texts, hasHTML, MaxWords)
	e.worst = e.text
	words := MaxWords - e.wordsLeft
	e.addLayoutTraits(hasHTML, words)
	if hasHTML && slices.ContainsFunc(msg.Texts, func(t mimeparse.Text) bool { return !t.HTML && t.Text != "" }) {
		clear(e.seenWords[:])
		limit := maxFallbackWords
		if words < limit { // the plain text may be the real content
			limit = MaxWords
		}
		if e.readVersion(msg.Texts, false, limit); e.text.coverage.isKnownLanguage() && e.text.score() > e.worst.score() {
			e.worst = e.text
		}
	}
	e.addTrait(bias, true)
	e.addAuthorTraits(msg.Header)
	e.addHeaderTraits(msg.Header)
	e.addPartTraits(msg)
}

// readVersion reads the subject, and up to limit words and the links of either the HTML or the plain text parts.
func (e *extractor) readVersion(texts []mimeparse.Text, html bool, limit int) {
	e.text, e.wordsLeft, e.inHTML, e.tokens.subject = wording{}, limit, html, 0
	if e.features != nil {
		e.features.Versions = append(e.features.Versions, nil)
	}
	e.tokenize(sectionSubject, stripListTag(e.subject))
	e.text.subject = e.text.all
	for i := range texts {
		if t := &texts[i]; t.HTML == html {
			text := stripListFooter(t.Text)
			e.tokenize(sectionLead, leadText(text))
			e.tokenize(sectionBody, text)
		}
	}
	for i := range texts {
		if texts[i].HTML == html {
			e.readLinks(&texts[i])
		}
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
		e.text.coverage.words++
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
		e.wordsLeft--
		if e.wantTokens && !isClass && end-start > 3 {
			e.tokens.words.add(h)
		}
		collectsPhrases := e.wantTokens || e.wantPhrases
		if collectsPhrases && e.prev2 != 0 {
			isCJK := !isClass && charKinds[text[start]] == charCJK
			e.tokens.phrases.add(mix(e.prev2*goldenRatio^e.prev*fnvPrime^h), isCJK)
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
		e.features.Traits = append(e.features.Traits, Feature{uint64(t), traitDescriptions[t]})
		return
	}
	w := e.model.traitWeight(t)
	if w < 0 && t != bias {
		e.traitCredit -= w
	} else {
		e.traitSum += w
	}
	if text := traitDescriptions[t]; text != "" {
		e.traitReasons.add(w, text)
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

package classifier

// unknownLanguage is the reason given when the model abstains from scoring the words.
const unknownLanguage = "unknown language"

// Thresholds for deciding whether the model knows the language of a message.
const (
	minCoverageLen = 4    // shorter words are ignored, because unrelated languages share many of them
	minCoverage    = 0.45 // share of known words in a known language
	minKnownPairs  = 12   // this many known word pairs suffice, so that padding with nonsense does not hide spam
)

// coverage measures how much of a message's body is in the model's vocabulary.
type coverage struct {
	words, knownWords int
	knownPairs        int // distinct pairs of words, neither of which is a word class
}

// addWord counts a word of the body.
func (c *coverage) addWord(word string, known bool) {
	if len(word) < minCoverageLen && charKinds[word[0]] != charCJK {
		return
	}
	c.words++
	if known {
		c.knownWords++
	}
}

// isKnownLanguage reports whether the model knows enough of the words to score them.
func (c *coverage) isKnownLanguage() bool {
	return float64(c.knownWords) >= minCoverage*float64(c.words) || c.knownPairs >= minKnownPairs
}

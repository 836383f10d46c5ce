package classifier

import (
	"math"
	"slices"

	"bsmtpd/mail/mimeparse"
)

// A Mark is one of the things by which a message is known again. A lesson is all marks of a
// message: whoever teaches adds 1 to the spam or ham of each, and who takes it back subtracts 1.
// filter/learned sees to it that a message counts once, from whichever nodes lessons come.
//
// The marks of a message are few, whatever its size: of its words and of its phrases (three
// words that follow each other) those with the smallest hashes. What two messages have in common
// is then found among their marks, too.
const (
	MaxTokens = 3 + maxHostTokens + 2*maxWordTokens

	maxHostTokens = 6
	maxWordTokens = 48 // and as many phrases
)

// totalToken is a mark of all messages: it counts them.
const totalToken = 1

// Count is how many messages with a mark were taught.
type Count struct{ Spam, Ham uint32 }

// TokenStore knows what customers and operators have taught.
type TokenStore interface {
	// Counts fills counts, which are as many as the marks. Most marks are of nobody: 0, 0.
	Counts(tokens []uint64, counts []Count)
}

// Tokens returns the marks of a message, at most MaxTokens, to be taught or taken back.
func Tokens(msg *mimeparse.Summary) []uint64 {
	e := extractor{model: Base()}
	e.extract(msg)
	tokens, _ := e.tokens.list()
	return tokens
}

// tokenSet gathers the marks of a message.
type tokenSet struct {
	sender, subject uint64
	hosts           [maxHostTokens]uint64
	nHosts          int
	words, phrases  minHashes
}

// minHashes keeps the smallest different hashes of those that it is given, in order.
type minHashes struct {
	n      int
	hashes [maxWordTokens]uint64
}

func (m *minHashes) add(h uint64) {
	if m.n == len(m.hashes) && h >= m.hashes[m.n-1] {
		return
	}
	i := m.n
	for i > 0 && m.hashes[i-1] >= h {
		i--
	}
	if i < m.n && m.hashes[i] == h {
		return
	}
	m.n = min(m.n+1, len(m.hashes))
	for j := m.n - 1; j > i; j-- {
		m.hashes[j] = m.hashes[j-1]
	}
	m.hashes[i] = h
}

func (ts *tokenSet) addHost(name string) {
	h := hashString(sectionLink, baseDomain(name))
	if ts.nHosts < maxHostTokens && !slices.Contains(ts.hosts[:ts.nHosts], h) {
		ts.hosts[ts.nHosts] = h
		ts.nHosts++
	}
}

func hashString(sec section, s string) uint64 {
	h := uint64(sec)
	for i := range len(s) {
		h = (h ^ uint64(lowerTable[s[i]])) * fnvPrime
	}
	return mix(h)
}

// list returns all marks: first those of every message, of the sender and of the subject, then
// hosts and words, then phrases, the first of which is at the given index.
func (ts *tokenSet) list() (tokens []uint64, firstPhrase int) {
	tokens = make([]uint64, 0, MaxTokens)
	tokens = append(tokens, totalToken, ts.sender, ts.subject)
	tokens = append(tokens, ts.hosts[:ts.nHosts]...)
	tokens = append(tokens, ts.words.hashes[:ts.words.n]...)
	firstPhrase = len(tokens)
	return append(tokens, ts.phrases.hashes[:ts.phrases.n]...), firstPhrase
}

// What lessons can do to a score. A message without any lies between -2 and 2 as a rule.
const (
	maxSimilarityScore = 2.5 // nearly the same message was taught
	maxWordScore       = 1.0 // its words are those of what was taught
	maxHeaderScore     = 0.3 // its sender or subject was taught
	halfWeightSamples  = 30  // messages of each kind, until words say half of what they can
	minPhrases         = 8   // phrases of a message, for how alike it is
)

// score is what lessons say about a message: how alike it is to one of them, and what its
// words say.
func (ts *tokenSet) score(store TokenStore) (similarity, tokenScore float64) {
	list, firstPhrase := ts.list()
	counts := make([]Count, len(list))
	store.Counts(list, counts)
	total := counts[0]
	if total.Spam == 0 && total.Ham == 0 {
		return 0, 0
	}

	// One lesson is enough to know a message again, by its phrases: others have few of them.
	overlap := 0.0
	for _, c := range counts[firstPhrase:] {
		overlap += c.vote(0)
	}
	overlap /= float64(max(len(counts)-firstPhrase, minPhrases))
	similarity = math.Copysign(maxSimilarityScore*min(1, max(0, math.Abs(overlap)-0.2)/0.4), overlap)

	// Words tell something only when both kinds were taught. Otherwise all words of a language
	// would speak against it because somebody has taught ten unwanted messages in it.
	if firstPhrase > 3 {
		sum := 0.0
		for _, c := range counts[3:firstPhrase] {
			sum += c.logRatio(total)
		}
		samples := float64(min(total.Spam, total.Ham))
		tokenScore = samples / (samples + halfWeightSamples) * max(-maxWordScore, min(3*sum/float64(max(firstPhrase-3, minPhrases)), maxWordScore))
	}
	return similarity, tokenScore + maxHeaderScore*(counts[1].vote(2)+counts[2].vote(2))
}

// vote is 1 if all messages with the mark were spam, and -1 if all were ham. Doubt is how many
// others might have been neither.
func (c Count) vote(smoothing float64) float64 {
	if c.Spam == 0 && c.Ham == 0 {
		return 0
	}
	s, h := float64(c.Spam), float64(c.Ham)
	return (s - h) / (s + h + smoothing)
}

// logRatio is the logarithm of how much more often the mark stands in spam than in ham. Before there
// are messages, it is thought to be as frequent in both.
func (c Count) logRatio(total Count) float64 {
	if c.Spam == 0 && c.Ham == 0 {
		return 0
	}
	const priorWeight = 4
	s, h, spam, ham := float64(c.Spam), float64(c.Ham), float64(total.Spam), float64(total.Ham)
	prior := priorWeight * (s + h) / max(1, spam+ham)
	return math.Log((s + prior) / (spam + priorWeight) * (ham + priorWeight) / (h + prior))
}

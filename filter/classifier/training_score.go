package classifier

import (
	"math"
	"slices"

	"bsmtpd/mail/mimeparse"
)

// If only one class was trained in a language, all of its words and common phrases indicate that class. The token counts
// do not record languages, so two rules keep such training away from unrelated mail:
//
//   - Phrases count only if most of them were trained as the same class. See phraseScore.
//   - Words count only if most of the frequently trained ones were trained as both classes. See wordScore.
//
// Training changes the score of any other message only through its exact sender and subject.

// Limits on the effect of training on a score. Without training, most scores are between -1 and 2.
const (
	maxSimilarityScore = 2.5 // for a near duplicate of a trained message
	maxWordScore       = 1.0 // for words typical of trained messages
	maxHeaderScore     = 0.3 // for a trained sender, and again for a trained subject
	minPhrases         = 8   // minimum divisor when averaging over phrases or words
)

// Parameters for the score of trained words.
const (
	minFrequentCount = 4 // a word is frequent if this many trained messages contained it
	maxImbalance     = 8 // a word whose counts differ by more than this factor counts as trained in only one class
	baselineRank     = 5 // the few words with higher counts may be loanwords, trained in another language
	halfWeightCount  = 3 // the baseline count of the rarer class at which words reach half their weight
	wordGain         = 4 // converts the mean logRatio to a score
)

// The shares of a message's tokens that the two rules require.
var (
	trainedPhrases    = ramp{0.5, 0.8}
	trainedCJKPhrases = ramp{0.85, 0.95} // unrelated texts share far more runs of three characters than of three words
	twoClassWords     = ramp{0.6, 0.8}
)

// ramp converts a share to a weight, which rises from 0 at none to 1 at full.
type ramp struct{ none, full float64 }

func (r ramp) weight(part, whole int) float64 {
	share := float64(part) / float64(whole)
	return max(0, min((share-r.none)/(r.full-r.none), 1))
}

// ResemblesHam reports whether a message is a near duplicate of mail that was trained as ham in store.
func ResemblesHam(msg *mimeparse.Summary, store TokenStore) bool {
	e := extractor{model: Base(), wantTokens: true}
	e.extract(msg)
	similarity, _ := e.tokens.score(store)
	return similarity < 0
}

// score returns the contributions of training to the score. similarity measures the resemblance to a trained
// message. tokenScore is based on the words, link hosts, sender and subject.
func (ts *tokenSet) score(store TokenStore) (similarity, tokenScore float64) {
	list, firstPhrase := ts.list()
	counts := make([]Count, len(list))
	store.Counts(list, counts)
	if counts[0] == (Count{}) { // nothing was trained
		return 0, 0
	}
	const firstHost = 3
	firstWord := firstHost + ts.nHosts
	hosts, words, phrases := counts[firstHost:firstWord], counts[firstWord:firstPhrase], counts[firstPhrase:]
	required := trainedPhrases
	if ts.phrases.isCJK() { // single characters are not tokens, and a phrase is about as long as a word
		words, required = counts[firstWord:], trainedCJKPhrases
	}
	headerScore := maxHeaderScore * (counts[1].vote(2) + counts[2].vote(2))
	return phraseScore(phrases, required), wordScore(words, hosts) + headerScore
}

// phraseScore returns the score for the resemblance to trained mail. A single sample is enough to recognize a message.
// required applies to the share of the phrases that were trained as the class that they indicate.
func phraseScore(phrases []Count, required ramp) float64 {
	vote, trained := meanVote(phrases, minPhrases), 0
	for _, c := range phrases {
		n := c.Ham
		if vote > 0 {
			n = c.Spam
		}
		if n > 0 {
			trained++
		}
	}
	return required.weight(trained, max(len(phrases), minPhrases)) * similarityScore(vote)
}

// wordScore returns the score for the words and link hosts of a message. It compares their counts with the message's
// own baseline, because the totals include other languages. If at most n trained messages of one class share words
// with the message, the score is at most n/(n+halfWeightCount) of maxWordScore.
func wordScore(words, hosts []Count) float64 {
	weight := twoClassWeight(words)
	if weight == 0 {
		return 0
	}
	base, sum := baseline(words), 0.0
	for _, c := range words {
		sum += c.logRatio(base)
	}
	for _, c := range hosts {
		sum += c.logRatio(base)
	}
	mean := sum / float64(max(len(words)+len(hosts), minPhrases))
	rarer := float64(min(base.Spam, base.Ham))
	weight *= rarer / (rarer + halfWeightCount)
	return weight * max(-maxWordScore, min(wordGain*mean, maxWordScore))
}

// twoClassWeight returns a weight from 0 to 1 for the share of the frequent words that were trained as both classes.
func twoClassWeight(words []Count) float64 {
	frequent, twoClass := 0, 0
	for _, c := range words {
		if c.Spam+c.Ham < minFrequentCount {
			continue
		}
		frequent++
		if spam, ham := uint64(c.Spam), uint64(c.Ham); max(spam, ham) <= maxImbalance*min(spam, ham) {
			twoClass++
		}
	}
	return twoClassWords.weight(twoClass, max(frequent, baselineRank))
}

// baseline returns the spam count and the ham count that baselineRank of the words reach. Their ratio estimates that of
// the spam and ham trained in the message's language.
func baseline(words []Count) Count {
	if len(words) < baselineRank {
		return Count{}
	}
	spam, ham := make([]uint32, 0, MaxTokens), make([]uint32, 0, MaxTokens)
	for _, c := range words {
		spam = append(spam, c.Spam)
		ham = append(ham, c.Ham)
	}
	slices.Sort(spam)
	slices.Sort(ham)
	i := len(words) - baselineRank
	return Count{Spam: spam[i], Ham: ham[i]}
}

// meanVote returns the mean vote of counts, which it pads with neutral ones to a length of at least minLen.
func meanVote(counts []Count, minLen int) float64 {
	sum := 0.0
	for _, c := range counts {
		sum += c.vote(0)
	}
	return sum / float64(max(len(counts), minLen))
}

// similarityScore returns the score for the mean vote of a message's phrases.
func similarityScore(overlap float64) float64 {
	return math.Copysign(maxSimilarityScore*min(1, max(0, math.Abs(overlap)-0.2)/0.4), overlap)
}

// vote returns a value from 1, if all messages with the token were spam, to -1, if all were ham. smoothing is a
// number of additional neutral messages, which pulls the result toward 0.
func (c Count) vote(smoothing float64) float64 {
	if c.Spam == 0 && c.Ham == 0 {
		return 0
	}
	s, h := float64(c.Spam), float64(c.Ham)
	return (s - h) / (s + h + smoothing)
}

// logRatio returns the logarithm of the ratio of the token's frequency in spam to its frequency in ham, relative to
// total. The prior assumes that both frequencies are equal.
func (c Count) logRatio(total Count) float64 {
	if c.Spam == 0 && c.Ham == 0 {
		return 0
	}
	const priorWeight = 4
	s, h, spam, ham := float64(c.Spam), float64(c.Ham), float64(total.Spam), float64(total.Ham)
	prior := priorWeight * (s + h) / max(1, spam+ham)
	return math.Log((s + prior) / (spam + priorWeight) * (ham + priorWeight) / (h + prior))
}

package classifier

import (
	"slices"

	"bsmtpd/mail/mimeparse"
)

// A token is a hash by which a trained message is recognized. A training sample consists of all tokens of a
// message. Training adds 1 to the spam or ham count of each token, and undoing it subtracts 1. Package
// filter/learned ensures that a message counts once, whichever nodes submit it.
//
// A message has at most MaxTokens tokens regardless of its size, because only the words and phrases (three
// consecutive words) with the smallest hashes are kept. With this MinHash selection, similar messages still share
// tokens.
const (
	MaxTokens = 3 + maxHostTokens + 2*maxWordTokens

	maxHostTokens = 6
	maxWordTokens = 48 // also the limit for phrase tokens
)

// TotalToken is a token of every message, so its Count is the number of trained messages.
const TotalToken = 1

// Count is the number of messages with a token that were trained as spam and as ham.
type Count struct{ Spam, Ham uint32 }

// TokenStore provides the token counts from training by customers and operators.
type TokenStore interface {
	// Counts sets counts[i] to the count of tokens[i]. The slices have the same length. Most tokens are unknown and
	// have a zero Count.
	Counts(tokens []uint64, counts []Count)
}

// Tokens returns the tokens of a message, at most MaxTokens, for training or for undoing it.
func Tokens(msg *mimeparse.Summary) []uint64 {
	e := extractor{model: Base(), wantTokens: true}
	e.extract(msg)
	tokens, _ := e.tokens.list()
	return tokens
}

// tokenSet collects the tokens of a message.
type tokenSet struct {
	sender, subject uint64
	hosts           [maxHostTokens]uint64
	nHosts          int
	words           minHashes
	phrases         phraseSet
}

// minHashes keeps the smallest distinct hashes added to it, in ascending order.
type minHashes struct {
	n      int
	hashes [maxWordTokens]uint64
}

func (m *minHashes) add(h uint64) {
	if m.n < len(m.hashes) || h < m.hashes[len(m.hashes)-1] {
		m.insert(h)
	}
}

func (m *minHashes) insert(h uint64) {
	if i, found := slices.BinarySearch(m.hashes[:m.n], h); !found {
		m.n = min(m.n+1, len(m.hashes))
		copy(m.hashes[i+1:m.n], m.hashes[i:])
		m.hashes[i] = h
	}
}

// phraseSet keeps the smallest hashes of a text's phrases, and its first phrases.
type phraseSet struct {
	minHashes
	opening  [openingPhrases]uint64
	nOpening int
	cjkLead  int // the number of phrases that end in a CJK character, minus the number of others
}

func (p *phraseSet) add(h uint64, endsInCJK bool) {
	if endsInCJK {
		p.cjkLead++
	} else {
		p.cjkLead--
	}
	if p.nOpening < len(p.opening) {
		p.opening[p.nOpening] = h
		p.nOpening++
	}
	p.minHashes.add(h)
}

// isCJK reports whether most of the text is Chinese, Japanese or Korean. A phrase is then three characters.
func (p *phraseSet) isCJK() bool { return p.cjkLead > 0 }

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

// list returns all tokens in this order: TotalToken, sender, subject, link hosts, words and phrases. firstPhrase is
// the index of the first phrase.
func (ts *tokenSet) list() (tokens []uint64, firstPhrase int) {
	tokens = make([]uint64, 0, MaxTokens)
	tokens = append(tokens, TotalToken, ts.sender, ts.subject)
	tokens = append(tokens, ts.hosts[:ts.nHosts]...)
	tokens = append(tokens, ts.words.hashes[:ts.words.n]...)
	firstPhrase = len(tokens)
	return append(tokens, ts.phrases.hashes[:ts.phrases.n]...), firstPhrase
}

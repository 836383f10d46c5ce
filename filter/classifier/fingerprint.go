package classifier

import (
	"math"
	"slices"
	"strings"

	"golang.org/x/net/publicsuffix"

	"bsmtpd/mail/mimeparse"
)

// The size of a Fingerprint.
const (
	MaxFingerprintTokens = firstSample + openingSamples + textSamples

	textSamples    = 12 // phrases taken from the whole text
	openingSamples = 6  // phrases taken from the first openingPhrases
	openingPhrases = 16
)

// The positions of a Fingerprint's tokens. TotalToken is the first.
const (
	senderIndex = 1 + iota
	subjectIndex
	linksIndex
	payloadIndex
	digestIndex
	firstSample
)

// The shares of the sampled phrases that a near duplicate has in common with trained mail.
const (
	minTextOverlap    = 0.8
	minOpeningOverlap = 0.6
)

// Fingerprint is a small set of tokens that recognizes a message and its near duplicates. It is meant for casual
// training, which is frequent and must have little effect on other mail.
type Fingerprint struct {
	// Tokens is the training sample. The tokens of two messages are equal only if one is a copy of the other.
	Tokens []uint64

	firstText int // the index of the first phrase from the whole text
}

// NewFingerprint returns the fingerprint of a message.
func NewFingerprint(msg *mimeparse.Summary) Fingerprint {
	e := extractor{model: Base(), wantTokens: true}
	e.extract(msg)
	ts := &e.tokens
	tokens := make([]uint64, 0, MaxFingerprintTokens)
	tokens = append(tokens, TotalToken, ts.sender, ts.subject, e.hashLinks(msg), hashPayload(msg, &e.author), digest(msg))
	tokens = append(tokens, ts.phrases.openingSample(openingPhrases)...)
	return Fingerprint{Tokens: slices.Concat(tokens, ts.phrases.textSample()), firstText: len(tokens)}
}

// openingSample returns the smallest hashes of the first n phrases. They differ from those of the same phrases later in a text.
func (p *phraseSet) openingSample(n int) []uint64 {
	var opening minHashes
	for _, h := range p.opening[:min(p.nOpening, n)] {
		opening.add(mix(h))
	}
	return opening.hashes[:min(opening.n, openingSamples)]
}

// textSample returns the smallest hashes of all phrases.
func (p *phraseSet) textSample() []uint64 { return p.hashes[:min(p.n, textSamples)] }

// hashLinks returns a hash of the domains that a message links to. Without links it depends on the author, because the
// absence of links says nothing about another sender.
func (e *extractor) hashLinks(msg *mimeparse.Summary) uint64 {
	if links := hashLinkDomains(msg); links != 0 {
		return links
	}
	return mix(e.tokens.sender + 1)
}

// hashLinkDomains returns a hash of the set of registrable domains that a message links to, or 0 if it is empty.
func hashLinkDomains(msg *mimeparse.Summary) (sum uint64) {
	seen := map[string]bool{"": true}
	for i := range msg.Texts {
		for _, l := range msg.Texts[i].Links {
			name := urlHost(l.URL)
			if domain, err := publicsuffix.EffectiveTLDPlusOne(name); err == nil {
				name = domain
			}
			if isFollowable(l) && !seen[name] {
				seen[name], sum = true, sum+hashString(sectionLink, name)
			}
		}
	}
	return sum
}

// hashPayload returns a hash of what distinguishes the messages made from one template, such as those of a contact form
// or a scanner: the attachments, and the addresses in Reply-To and the text, other than the author's and the recipient's.
func hashPayload(msg *mimeparse.Summary, a *author) uint64 {
	sum, seen := uint64(goldenRatio), map[string]bool{"": true, a.addr: true}
	if to := msg.Header.AddressElements("To"); len(to) > 0 {
		seen[strings.ToLower(to[0].Addr)] = true
	}
	add := func(addr string) {
		if addr = strings.ToLower(addr); !seen[addr] {
			seen[addr], sum = true, sum+hashString(sectionBody, addr)
		}
	}
	add(a.replyTo)
	for i := range msg.Texts {
		if !strings.Contains(msg.Texts[i].Text, "@") { // much faster than splitting the text
			continue
		}
		for word := range strings.FieldsSeq(msg.Texts[i].Text) {
			if strings.Contains(word, "@") && !strings.Contains(word, "://") {
				add(strings.Trim(word, `.,;:!<>()[]"`))
			}
		}
	}
	for i := range msg.Parts {
		if p := &msg.Parts[i]; len(p.Names) > 0 {
			sum += mix(hashString(sectionLink, p.Names[0]) + uint64(p.Size))
		}
	}
	return sum
}

// digest returns a hash of a message's subject and text, without white space. The text of a report may be a fixed
// template, so its identity and the sizes of its parts count too.
func digest(msg *mimeparse.Summary) uint64 {
	h := uint64(fnvPrime)
	add := func(s string) {
		for i := range len(s) {
			if s[i] > ' ' {
				h = (h ^ uint64(s[i])) * fnvPrime
			}
		}
	}
	add(msg.Header.Decoded("Subject"))
	for i := range msg.Texts {
		add(msg.Texts[i].Text)
	}
	if msg.Report(true) != "" {
		add(msg.Header.Get("Message-ID"))
		add(msg.Header.Get("Date"))
		for i := range msg.Parts {
			h = (h ^ uint64(msg.Parts[i].Size)) * fnvPrime
		}
	}
	return mix(h)
}

// Score returns the effect of training on the message's score, on the scale of Result.Score. counts holds the count of
// each token. authenticated says whether the message's author is verified.
func (f Fingerprint) Score(counts []Count, authenticated bool) float64 {
	vote := func(i int) float64 {
		if f.Tokens[i] == 0 { // the header is missing
			return 0
		}
		return counts[i].vote(2)
	}
	sender, subject := vote(senderIndex), vote(subjectIndex)
	text := meanVote(counts[f.firstText:], minPhrases)
	opening := meanVote(counts[firstSample:f.firstText], openingSamples)
	score := maxHeaderScore * (sender + subject)

	// Unrelated messages may share a footer that is most of their text, but they open differently.
	nearDuplicate := math.Abs(text) >= minTextOverlap && opening*math.Copysign(1, text) >= minOpeningOverlap
	if nearDuplicate || sender*text > 0 || subject*text > 0 {
		score += similarityScore(text)
	}
	// Phishing copies the text, subject and sender of a real notice, but needs other links. Neither may count as the other.
	if links := vote(linksIndex); score > 0 && links <= 0 && authenticated || score < 0 && links >= 0 {
		return 0
	}
	if score > 0 && counts[payloadIndex].Spam == 0 { // only the template was in the spam
		return 0
	}
	return score
}

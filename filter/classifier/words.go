// Package classifier says how much a message looks like unwanted mail, by its words, header and build.
//
// What it knows from the first start is the base, a linear model of words, pairs of words and
// shapes. What customers and operators teach comes on top: counts, which package filter/learned
// keeps for all nodes. Judge puts both together:
//
//	verdict := classifier.Judge(&view, taught) // taught may be nil
//	lesson := classifier.Lesson(&view)         // add 1 to the spam or ham of each, or subtract it
package classifier

import (
	"strings"

	"bsmtpd/mail/mimeparse"
)

// Verdict is what the classifier says about a message.
type Verdict struct {
	// Score is above 0 for a message that looks unwanted. Most lie between -2 and 2.
	Score float64
	// Reasons are the strongest ones for that side, in words for people.
	Reasons []string
}

// Unwanted says that the message looks unwanted.
func (v Verdict) Unwanted() bool { return v.Score > 0 }

// Judge looks at a message. Taught may be nil: then the base judges alone.
func Judge(v *mimeparse.Summary, taught Taught) Verdict { return Base().Judge(v, taught) }

// Judge is Judge with another model than the base.
func (m Model) Judge(v *mimeparse.Summary, taught Taught) Verdict {
	r := reader{model: m}
	r.message(v)
	score := unit*(float64(r.form)+float64(r.sum)*Scale(r.known)) - unread(r.known)
	alike, rest := 0.0, 0.0
	if taught != nil {
		alike, rest = r.marks.evidence(taught)
		score += alike + rest
	}
	return Verdict{Score: score, Reasons: r.reasons(score > 0, alike, rest)}
}

// unread is what speaks for a message of which the base knows hardly a word: a line between people, or a
// language that it was not taught. Its shape alone says little, and nobody misses an unwanted one as much.
func unread(known int) float64 { return 0.6 * max(0, 1-float64(known)/12) }

// Feature is a word, a pair of words or a shape.
type Feature struct {
	ID   uint64 // below Shapes for a shape
	Text string // for people; may be empty
}

// Features returns what a model goes by, for who makes one. Some stand there several times.
func Features(v *mimeparse.Summary) []Feature {
	var all []Feature
	r := reader{record: &all}
	r.message(v)
	return all
}

// reader gathers what a message is judged by.
type reader struct {
	model  Model
	record *[]Feature // takes all features, where somebody makes a model

	seen  [slots / 64]uint64 // words of the model that were met
	sum   int                // of their weights
	known int                // how many
	met   [Shapes]bool
	form  int // the sum of their weights
	top   top

	read, quoted, letters, capitals int
	last, last2                     uint64 // the words before
	lastAt                          int    // where the last one stands; -1: it is of a class
	subject, domain                 string
	marks                           marks
}

// message reads all of a message.
func (r *reader) message(v *mimeparse.Summary) {
	r.subject = strings.TrimSpace(v.Header.Decoded("Subject"))
	r.scan(inSubject, withoutTag(r.subject))
	longest := 0
	for i := range v.Texts {
		t := &v.Texts[i]
		// The same stands there as plain text and as HTML: one of them is enough.
		if i > 0 && t.HTML && len(t.Text) < 2*longest {
			continue
		}
		longest = max(longest, len(t.Text))
		text := withoutFooter(t.Text)
		r.scan(inStart, startOf(text))
		r.scan(inText, text)
	}
	r.build(v)
}

// feature takes a word, and the pair that it makes with the one before. Class: it stands for
// others of its kind.
func (r *reader) feature(p place, h uint64, text string, start, end int, class bool) {
	h |= 1 << 63 // no shape has such a number
	if class {
		r.weigh(h, "")
		start = -1
	} else {
		r.weigh(h, text[start:end])
	}
	if r.last != 0 {
		pair := ""
		if start >= 0 && r.lastAt >= 0 {
			pair = text[r.lastAt:end]
		}
		r.weigh(mix(r.last*prime^h)|1<<63, pair)
	}
	switch p {
	case inText:
		r.read++
		if !class && end-start > 3 {
			r.marks.words.add(h)
		}
		if r.last2 != 0 {
			r.marks.phrases.add(mix(r.last2*odd ^ r.last*prime ^ h))
		}
	case inSubject:
		r.marks.subject = mix(r.marks.subject*prime ^ h)
	}
	r.last2, r.last, r.lastAt = r.last, h, start
}

// weigh asks the model about a word, once.
func (r *reader) weigh(h uint64, text string) {
	if r.record != nil {
		*r.record = append(*r.record, Feature{h, text})
		return
	}
	w, slot := r.model.find(h)
	if w == 0 || r.seen[slot/64]&(1<<(slot%64)) != 0 {
		return
	}
	r.seen[slot/64] |= 1 << (slot % 64)
	r.sum += w
	r.known++
	r.top.word(w, text)
}

// is notes a shape, once.
func (r *reader) is(s shape, yes bool) {
	if !yes || r.met[s] {
		return
	}
	r.met[s] = true
	if r.record != nil {
		*r.record = append(*r.record, Feature{uint64(s), sayings[s]})
		return
	}
	w := r.model.shape(s)
	r.form += w
	if text := sayings[s]; text != "" {
		r.top.shape(w, text)
	}
}

// startOf returns the first words of a text, by which people decide whether to read on. They count
// once more, as words of their own.
func startOf(text string) string {
	const most = 200
	if len(text) <= most {
		return text
	}
	if end := strings.LastIndexAny(text[:most], " \n"); end > 0 {
		return text[:end]
	}
	return text[:most]
}

// withoutTag leaves out what mailing lists put before a subject.
func withoutTag(s string) string {
	if start := strings.IndexByte(s, '['); start >= 0 && start < 10 {
		if end := strings.IndexByte(s, ']'); end > start && end < start+30 {
			return s[end+1:]
		}
	}
	return s
}

// maxFooter is how long the footer of a mailing list may be.
const maxFooter = 800

// withoutFooter leaves out what a mailing list adds behind a line across the page: it says
// nothing about the message. It is never more than half of the text, so that nobody hides a
// message there.
func withoutFooter(text string) string {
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
		for _, sign := range []string{"mailing list", "listinfo", "nsubscribe"} {
			if strings.Contains(text[from:], sign) {
				return text[:from]
			}
		}
		from++
	}
}

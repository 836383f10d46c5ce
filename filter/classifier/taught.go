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
	MaxMarks = 3 + markHosts + 2*markWords

	markHosts = 6
	markWords = 48 // and as many phrases
)

// everyMessage is a mark of all messages: it counts them.
const everyMessage = 1

// Count is how many messages with a mark were taught.
type Count struct{ Spam, Ham uint32 }

// Taught knows what customers and operators have taught.
type Taught interface {
	// Counts fills counts, which are as many as the marks. Most marks are of nobody: 0, 0.
	Counts(marks []uint64, counts []Count)
}

// Lesson returns the marks of a message, at most MaxMarks, to be taught or taken back.
func Lesson(v *mimeparse.Summary) []uint64 {
	r := reader{model: Base()}
	r.message(v)
	all, _ := r.marks.list()
	return all
}

// marks gathers the marks of a message.
type marks struct {
	sender, subject uint64
	hosts           [markHosts]uint64
	nHosts          int
	words, phrases  lowest
}

// lowest keeps the smallest different hashes of those that it is given, in order.
type lowest struct {
	n   int
	all [markWords]uint64
}

func (l *lowest) add(h uint64) {
	if l.n == len(l.all) && h >= l.all[l.n-1] {
		return
	}
	i := l.n
	for i > 0 && l.all[i-1] >= h {
		i--
	}
	if i < l.n && l.all[i] == h {
		return
	}
	l.n = min(l.n+1, len(l.all))
	for j := l.n - 1; j > i; j-- {
		l.all[j] = l.all[j-1]
	}
	l.all[i] = h
}

func (m *marks) host(name string) {
	h := hashOf(inLink, owner(name))
	if m.nHosts < markHosts && !slices.Contains(m.hosts[:m.nHosts], h) {
		m.hosts[m.nHosts] = h
		m.nHosts++
	}
}

func hashOf(p place, s string) uint64 {
	h := uint64(p)
	for i := range len(s) {
		h = (h ^ uint64(lower[s[i]])) * prime
	}
	return mix(h)
}

// list returns all marks: first those of every message, of the sender and of the subject, then
// hosts and words, then phrases, the first of which is at the given index.
func (m *marks) list() (all []uint64, phrases int) {
	all = make([]uint64, 0, MaxMarks)
	all = append(all, everyMessage, m.sender, m.subject)
	all = append(all, m.hosts[:m.nHosts]...)
	all = append(all, m.words.all[:m.words.n]...)
	phrases = len(all)
	return append(all, m.phrases.all[:m.phrases.n]...), phrases
}

// What lessons can do to a score. A message without any lies between -2 and 2 as a rule.
const (
	mostAlike  = 2.5 // nearly the same message was taught
	mostWords  = 1.0 // its words are those of what was taught
	mostThings = 0.3 // its sender or subject was taught
	enough     = 30  // messages of each kind, until words say half of what they can
	fewest     = 8   // phrases of a message, for how alike it is
)

// evidence is what lessons say about a message: how alike it is to one of them, and what its
// words say.
func (m *marks) evidence(t Taught) (alike, rest float64) {
	list, phrases := m.list()
	counts := make([]Count, len(list))
	t.Counts(list, counts)
	total := counts[0]
	if total.Spam == 0 && total.Ham == 0 {
		return 0, 0
	}

	// One lesson is enough to know a message again, by its phrases: others have few of them.
	same := 0.0
	for _, c := range counts[phrases:] {
		same += c.vote(0)
	}
	same /= float64(max(len(counts)-phrases, fewest))
	alike = math.Copysign(mostAlike*min(1, max(0, math.Abs(same)-0.2)/0.4), same)

	// Words tell something only when both kinds were taught. Otherwise all words of a language
	// would speak against it because somebody has taught ten unwanted messages in it.
	if phrases > 3 {
		sum := 0.0
		for _, c := range counts[3:phrases] {
			sum += c.ratio(total)
		}
		both := float64(min(total.Spam, total.Ham))
		rest = both / (both + enough) * max(-mostWords, min(3*sum/float64(max(phrases-3, fewest)), mostWords))
	}
	return alike, rest + mostThings*(counts[1].vote(2)+counts[2].vote(2))
}

// vote is 1 if all messages with the mark were spam, and -1 if all were ham. Doubt is how many
// others might have been neither.
func (c Count) vote(doubt float64) float64 {
	if c.Spam == 0 && c.Ham == 0 {
		return 0
	}
	s, h := float64(c.Spam), float64(c.Ham)
	return (s - h) / (s + h + doubt)
}

// ratio is the logarithm of how much more often the mark stands in spam than in ham. Before there
// are messages, it is thought to be as frequent in both.
func (c Count) ratio(total Count) float64 {
	if c.Spam == 0 && c.Ham == 0 {
		return 0
	}
	const before = 4
	s, h, spam, ham := float64(c.Spam), float64(c.Ham), float64(total.Spam), float64(total.Ham)
	usual := before * (s + h) / max(1, spam+ham)
	return math.Log((s + usual) / (spam + before) * (ham + before) / (h + usual))
}

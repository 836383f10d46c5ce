package classifier

import (
	"strings"

	"bsmtpd/mail"
)

// Limits on the words and traits listed in Result.Reasons.
const (
	maxWordReasons  = 4
	maxTraitReasons = 3
)

// reason is a word or trait with the absolute value of its weight.
type reason struct {
	weight int
	text   string
}

// topReasons keeps the strongest reasons for ham (index 0) and for spam (index 1).
type topReasons [2][maxWordReasons]reason

func classIndex(weight int) int {
	if weight > 0 {
		return 1
	}
	return 0
}

func (t *topReasons) addWord(weight int, text string) {
	list := t[classIndex(weight)][:]
	if len(text) <= 4 || len(text) >= 40 || max(weight, -weight) <= list[len(list)-1].weight {
		return
	}
	for _, r := range list {
		if strings.EqualFold(r.text, text) { // already listed from another section
			return
		}
	}
	insertReason(list, reason{max(weight, -weight), text})
}

func (t *topReasons) add(weight int, text string) {
	insertReason(t[classIndex(weight)][:], reason{max(weight, -weight), text})
}

// insertReason inserts r into a list sorted by descending weight, and drops the weakest entry.
func insertReason(list []reason, r reason) {
	for i := range list {
		if list[i].weight < r.weight {
			list[i], r = r, list[i]
		}
	}
}

// reasons returns the reasons for the verdict: matches with trained mail first, then words, then traits.
func (e *extractor) reasons(spam bool, similarity, tokenScore float64) []string {
	reasons := make([]string, 0, 3+maxTraitReasons)
	label, class := "wanted", 0
	if spam {
		label, class, similarity, tokenScore = "unwanted", 1, -similarity, -tokenScore
	}
	if similarity < -0.2 {
		reasons = append(reasons, "similar to a message trained as "+label)
	}
	if tokenScore < -0.2 {
		reasons = append(reasons, "words, sender or subject match mail trained as "+label)
	}
	var b strings.Builder
	for _, w := range e.worst.reasons[class] {
		if w.weight == 0 {
			break
		}
		if b.Len() > 0 {
			b.WriteString(", ")
		}
		b.WriteString("'" + strings.Join(strings.Fields(strings.ToLower(w.text)), " ") + "'")
	}
	if b.Len() > 0 {
		reasons = append(reasons, mail.MarkContent("words: "+b.String()))
	}
	for _, s := range e.traitReasons[class][:maxTraitReasons] {
		if s.weight > 0 {
			reasons = append(reasons, s.text)
		}
	}
	return reasons
}

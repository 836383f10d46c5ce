package classifier

import (
	"fmt"
	"strings"
)

// How many reasons are told of each kind.
const (
	topWords  = 4
	topShapes = 3
)

// reason is a word or shape and what it says.
type reason struct {
	weight int
	text   string
}

// top keeps the strongest reasons for either side.
type top struct {
	words  [2][topWords]reason
	shapes [2][topShapes]reason
}

func side(weight int) int {
	if weight > 0 {
		return 1
	}
	return 0
}

func (t *top) word(weight int, text string) {
	list := t.words[side(weight)][:]
	if len(text) <= 4 || len(text) >= 40 || max(weight, -weight) <= list[len(list)-1].weight {
		return
	}
	for _, r := range list {
		if strings.EqualFold(r.text, text) { // it stood at another place, too
			return
		}
	}
	insert(list, reason{max(weight, -weight), text})
}

func (t *top) shape(weight int, text string) {
	insert(t.shapes[side(weight)][:], reason{max(weight, -weight), text})
}

// insert puts a reason where it belongs in a list, the strongest first.
func insert(list []reason, r reason) {
	for i := range list {
		if list[i].weight < r.weight {
			list[i], r = r, list[i]
		}
	}
}

// reasons tells why: what was taught first, then words, then shapes.
func (r *reader) reasons(unwanted bool, alike, rest float64) []string {
	reasons := make([]string, 0, 3+topShapes)
	kind, to := "wanted", 0
	if unwanted {
		kind, to, alike, rest = "unwanted", 1, -alike, -rest
	}
	if alike < -0.2 {
		reasons = append(reasons, "similar to a message trained as "+kind)
	}
	if rest < -0.2 {
		reasons = append(reasons, "words, sender or subject match mail trained as "+kind)
	}
	var b strings.Builder
	for _, w := range r.top.words[to] {
		if w.weight == 0 {
			break
		}
		if b.Len() > 0 {
			b.WriteString(", ")
		}
		fmt.Fprintf(&b, "'%s'", strings.Join(strings.Fields(strings.ToLower(w.text)), " "))
	}
	if b.Len() > 0 {
		reasons = append(reasons, "words: "+b.String())
	}
	for _, s := range r.top.shapes[to] {
		if s.weight > 0 {
			reasons = append(reasons, s.text)
		}
	}
	return reasons
}

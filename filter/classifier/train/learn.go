package main

import (
	"cmp"
	"math"
	"slices"

	"bsmtpd/filter/classifier"
)

// What was chosen with -try, among values around them. The limit is 0.1 above the score of any
// wanted message there, newsletters apart: to lose one is worse than to let some others pass.
const (
	limit     = 0.2   // what a score must exceed; the model has it taken off
	fewOrigin = 3     // mailing lists or senders that must have a feature; with less, it tells who wrote
	cost      = 0.15  // of a message on the wrong side, against large weights
	bigOrigin = 20    // messages of one origin that count in full; of more only the square root does
	hardTimes = 25    // of a wanted message in the folder hard, of which there are few
	shapeSize = 0.6   // of a shape against a word: less trusts shapes less
	naive     = 0.025 // of how much more often a word stands in unwanted mail; see frequencies
	rounds    = 60
	precise   = 0.005
)

// example is a message as the learner sees it.
type example struct {
	at     []int32 // of its features in the vocabulary
	value  []float64
	side   float64 // 1 for unwanted
	slack  float64
	length float64
	alpha  float64
}

// learn finds the weights with which the fewest messages are on the wrong side: a linear support
// vector machine with squared loss, by coordinate descent in its dual (Hsieh and others, 2008).
// Products are rounded by float64(…), or machines that fuse them with sums would differ.
//
// Messages in other languages are left out: all those that people have judged so far are
// unwanted, and German would be a sign of that.
func learn(all []*message) []classifier.Weight {
	all = slices.DeleteFunc(slices.Clone(all), func(m *message) bool { return m.foreign })
	known := vocabulary(all)
	examples := examplesOf(all, known)
	weights := make([]float64, len(known))
	order := make([]int, len(examples))
	for i := range order {
		order[i] = i
	}
	for chance, round := uint64(1), 0; round < rounds; round++ {
		for i := len(order) - 1; i > 0; i-- {
			chance = chance*6364136223846793005 + 1442695040888963407
			j := int((chance >> 33) % uint64(i+1))
			order[i], order[j] = order[j], order[i]
		}
		worst := 0.0
		for _, i := range order {
			worst = max(worst, examples[i].learn(weights))
		}
		if worst < precise {
			break
		}
	}
	frequencies(examples, known, weights)
	learned := make([]classifier.Weight, len(known))
	for i, id := range known {
		learned[i] = classifier.Weight{Feature: id, Value: weights[i]}
		if id < classifier.NumTraits {
			learned[i].Value *= shapeSize
		}
		if id == classifier.BiasFeature {
			learned[i].Value -= limit
		}
	}
	return learned
}

// frequencies adds to each word how much more often it stands in unwanted mail, as a logarithm.
// What was learned gives much to a few words that were enough to tell the examples apart; this
// gives all the others a voice, and half as many newsletters are marked.
func frequencies(examples []example, known []uint64, weights []float64) {
	type seen struct{ unwanted, wanted float64 }
	uses := make([]seen, len(known))
	var all seen
	for i := range examples {
		e := &examples[i]
		add := func(to *seen) {
			if e.side > 0 {
				to.unwanted += 1 / e.slack
			} else {
				to.wanted += 1 / e.slack
			}
		}
		add(&all)
		for _, at := range e.at {
			add(&uses[at])
		}
	}
	one := 2 * cost
	for i, w := range uses {
		if known[i] >= classifier.NumTraits {
			rate := (w.unwanted + one) / (all.unwanted + 2*one) * (all.wanted + 2*one) / (w.wanted + one)
			weights[i] += float64(naive * math.Log(rate))
		}
	}
}

// learn moves the weights to where one example is on the right side, and says how far it was
// from that.
func (e *example) learn(weights []float64) float64 {
	sum := 0.0
	for i, at := range e.at {
		sum += float64(weights[at] * e.value[i])
	}
	wrong := float64(e.side*sum) - 1 + float64(e.alpha*e.slack)
	if e.alpha == 0 && wrong > 0 {
		return 0
	}
	before := e.alpha
	e.alpha = max(0, before-wrong/e.length)
	step := (e.alpha - before) * e.side
	for i, at := range e.at {
		weights[at] += float64(step * e.value[i])
	}
	return math.Abs(wrong)
}

// vocabulary returns the features that several origins have, in order, and all shapes.
func vocabulary(all []*message) []uint64 {
	type use struct {
		feature uint64
		origin  int
	}
	origins := map[string]int{}
	var uses []use
	for _, m := range all {
		if _, ok := origins[m.origin]; !ok {
			origins[m.origin] = len(origins)
		}
		for _, f := range m.learned {
			uses = append(uses, use{f, origins[m.origin]})
		}
	}
	slices.SortFunc(uses, func(a, b use) int {
		return cmp.Or(cmp.Compare(a.feature, b.feature), cmp.Compare(a.origin, b.origin))
	})
	uses = slices.Compact(uses)
	var known []uint64
	for i, n := 0, 0; i < len(uses); i += n {
		n = 1
		for i+n < len(uses) && uses[i+n].feature == uses[i].feature {
			n++
		}
		if n >= fewOrigin || uses[i].feature < classifier.NumTraits {
			known = append(known, uses[i].feature)
		}
	}
	return known
}

func examplesOf(all []*message, known []uint64) []example {
	messages := map[string]int{}
	for _, m := range all {
		messages[m.origin]++
	}
	examples := make([]example, len(all))
	for i, m := range all {
		e := &examples[i]
		shapes := 0
		for _, f := range m.learned {
			if at, ok := slices.BinarySearch(known, f); ok {
				e.at = append(e.at, int32(at))
				if f < classifier.NumTraits {
					shapes++ // they stand first
				}
			}
		}
		c := cost
		if n := messages[m.origin]; n > bigOrigin {
			c *= math.Sqrt(bigOrigin / float64(n))
		}
		if m.folder == "hard" {
			c *= hardTimes
		}
		e.side, e.slack = -1, 1/(2*c)
		if m.unwanted() {
			e.side = 1
		}
		e.length = e.slack
		e.value = make([]float64, len(e.at))
		for j := range e.value {
			e.value[j] = shapeSize
			if j >= shapes {
				e.value[j] = classifier.Scale(len(e.at) - shapes)
			}
			e.length += float64(e.value[j] * e.value[j])
		}
	}
	return examples
}

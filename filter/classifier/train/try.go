package main

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"slices"

	"bsmtpd/filter/classifier"
)

// crossValidate prints how many messages of each folder are above some limits, when each is
// judged by a model that does not know it.
func crossValidate(all []*message, parts int, apart bool) {
	partOf := func(m *message) int {
		h := fnv.New32a()
		if apart {
			h.Write([]byte(m.origin))
		} else {
			h.Write([]byte(m.name))
		}
		return int(h.Sum32()>>8) % parts
	}
	scores := map[string][]float64{}
	for part := range parts {
		var others []*message
		for _, m := range all {
			if partOf(m) != part {
				others = append(others, m)
			}
		}
		weights := learn(others)
		for _, m := range all {
			if partOf(m) == part {
				scores[m.folder] = append(scores[m.folder], score(weights, m.features))
			}
		}
	}
	fmt.Println("messages marked as spam, by threshold offset:")
	for _, more := range []float64{-0.2, -0.15, -0.1, -0.05, 0, 0.05, 0.1, 0.15, 0.2} {
		fmt.Printf("%+.2f ", more)
		for _, folder := range []string{"spam", "ham", "hard"} {
			marked := 0
			for _, s := range scores[folder] {
				if s > more {
					marked++
				}
			}
			n := len(scores[folder])
			fmt.Printf("  %s %4d of %d (%.2f %%)", folder, marked, n, 100*float64(marked)/float64(max(n, 1)))
		}
		fmt.Println()
	}
}

// score is what classifier.Classify says, without the rounding of a written model.
func score(weights []classifier.Weight, features []uint64) float64 {
	shapes, sum, known := 0.0, 0.0, 0
	for _, f := range features {
		i, ok := slices.BinarySearchFunc(weights, f, func(w classifier.Weight, f uint64) int { return cmp.Compare(w.Feature, f) })
		switch {
		case !ok:
		case f < classifier.NumTraits:
			shapes += weights[i].Value
		default:
			sum += weights[i].Value
			known++
		}
	}
	return shapes + sum*classifier.Scale(known)
}

// showStrongest prints what speaks most for each side.
func showStrongest(all []*message, most int) {
	weights := learn(all)
	slices.SortStableFunc(weights, func(a, b classifier.Weight) int { return cmp.Compare(a.Value, b.Value) })
	most = min(most, len(weights)/2)
	print := func(title string, some []classifier.Weight) {
		fmt.Println(title)
		for _, w := range some {
			fmt.Printf("  %+.2f %q\n", w.Value, nameOf(all, w.Feature))
		}
	}
	print("wanted", weights[:most])
	slices.Reverse(weights)
	print("unwanted", weights[:most])
}

// nameOf finds a text of a feature.
func nameOf(all []*message, feature uint64) string {
	for _, m := range all {
		if _, ok := slices.BinarySearch(m.learned, feature); !ok {
			continue
		}
		for _, f := range classifier.Features(&m.view) {
			if f.ID == feature && f.Text != "" {
				return f.Text
			}
		}
		break
	}
	return fmt.Sprintf("feature %d", feature)
}

package main

import (
	"cmp"
	"fmt"
	"hash/fnv"
	"slices"

	"bsmtpd/filter/classifier"
)

// crossValidate scores each message with a model trained on the other folds. It prints how many messages per folder
// are marked as spam at several thresholds.
func crossValidate(msgs []*message, folds int, byOrigin bool) {
	foldOf := func(m *message) int {
		h := fnv.New32a()
		if byOrigin {
			h.Write([]byte(m.origin))
		} else {
			h.Write([]byte(m.name))
		}
		return int(h.Sum32()>>8) % folds
	}
	scores := map[string][]float64{}
	for fold := range folds {
		var training []*message
		for _, m := range msgs {
			if foldOf(m) != fold {
				training = append(training, m)
			}
		}
		weights := train(training)
		for _, m := range msgs {
			if foldOf(m) == fold {
				scores[m.folder] = append(scores[m.folder], score(weights, m.features))
			}
		}
	}
	fmt.Println("messages marked as spam, by threshold offset:")
	for _, offset := range []float64{-0.2, -0.15, -0.1, -0.05, 0, 0.05, 0.1, 0.15, 0.2} {
		fmt.Printf("%+.2f ", offset)
		for _, folder := range []string{"spam", "ham", "hard"} {
			marked := 0
			for _, s := range scores[folder] {
				if s > offset {
					marked++
				}
			}
			n := len(scores[folder])
			fmt.Printf("  %s %4d of %d (%.2f %%)", folder, marked, n, 100*float64(marked)/float64(max(n, 1)))
		}
		fmt.Println()
	}
}

// score computes the same score as classifier.Classify, but from unrounded weights.
func score(weights []classifier.Weight, features []uint64) float64 {
	traitSum, sum, known := 0.0, 0.0, 0
	for _, f := range features {
		i, ok := slices.BinarySearchFunc(weights, f, func(w classifier.Weight, f uint64) int { return cmp.Compare(w.Feature, f) })
		switch {
		case !ok:
		case f < classifier.NumTraits:
			traitSum += weights[i].Value
		default:
			sum += weights[i].Value
			known++
		}
	}
	return traitSum + sum*classifier.Scale(known)
}

// printTopFeatures prints the n strongest ham features and spam features.
func printTopFeatures(msgs []*message, n int) {
	weights := train(msgs)
	slices.SortStableFunc(weights, func(a, b classifier.Weight) int { return cmp.Compare(a.Value, b.Value) })
	n = min(n, len(weights)/2)
	print := func(title string, top []classifier.Weight) {
		fmt.Println(title)
		for _, w := range top {
			fmt.Printf("  %+.2f %q\n", w.Value, featureName(msgs, w.Feature))
		}
	}
	print("wanted", weights[:n])
	slices.Reverse(weights)
	print("unwanted", weights[:n])
}

// featureName returns a text from the corpus that produces the feature.
func featureName(msgs []*message, feature uint64) string {
	for _, m := range msgs {
		if _, ok := slices.BinarySearch(m.trainFeatures, feature); !ok {
			continue
		}
		for _, f := range classifier.Features(&m.summary) {
			if f.ID == feature && f.Text != "" {
				return f.Text
			}
		}
		break
	}
	return fmt.Sprintf("feature %d", feature)
}

package main

import (
	"cmp"
	"math"
	"slices"

	"bsmtpd/filter/classifier"
)

// Hyperparameters, chosen by cross-validation (-try) against neighboring values. The threshold is 0.1 above the
// highest score of any ham other than newsletters, because a false positive is worse than some missed spam.
const (
	scoreThreshold        = 0.2   // spam threshold, subtracted from the model's bias
	minOrigins            = 3     // origins that must share a feature; a rarer one only identifies the author
	errorCost             = 0.15  // the SVM's C: the cost of a misclassification relative to large weights
	maxFullWeightMessages = 20    // beyond this many messages, an origin's weight grows with the square root
	hardHamWeight         = 25    // weight of the few ham messages in the folder "hard"
	traitScale            = 0.6   // value of a trait relative to a word; lower gives traits less influence
	naiveBayesWeight      = 0.025 // weight of a word's spam log-likelihood ratio; see addNaiveBayes
	maxEpochs             = 60
	tolerance             = 0.005
)

// example is a message as a sparse feature vector, with its SVM training state.
type example struct {
	indexes     []int32 // positions of its features in the vocabulary
	values      []float64
	label       float64 // 1 for spam, -1 for ham
	regularizer float64
	squaredNorm float64
	alpha       float64
}

// train fits a linear support vector machine with squared loss by dual coordinate descent (Hsieh et al., 2008).
// Products are rounded with explicit float64 conversions, so that fused multiply-add does not make the result
// machine-dependent.
//
// Non-English messages are excluded. All of them in the corpus are spam, so German, for example, would be learned
// as a sign of spam.
func train(msgs []*message) []classifier.Weight {
	msgs = slices.DeleteFunc(slices.Clone(msgs), func(m *message) bool { return m.nonEnglish })
	vocab := buildVocabulary(msgs)
	examples := buildExamples(msgs, vocab)
	weights := make([]float64, len(vocab))
	order := make([]int, len(examples))
	for i := range order {
		order[i] = i
	}
	for rngState, epoch := uint64(1), 0; epoch < maxEpochs; epoch++ {
		for i := len(order) - 1; i > 0; i-- {
			rngState = rngState*6364136223846793005 + 1442695040888963407
			j := int((rngState >> 33) % uint64(i+1))
			order[i], order[j] = order[j], order[i]
		}
		maxGradient := 0.0
		for _, i := range order {
			maxGradient = max(maxGradient, examples[i].update(weights))
		}
		if maxGradient < tolerance {
			break
		}
	}
	addNaiveBayes(examples, vocab, weights)
	result := make([]classifier.Weight, len(vocab))
	for i, id := range vocab {
		result[i] = classifier.Weight{Feature: id, Value: weights[i]}
		if id < classifier.NumTraits {
			result[i].Value *= traitScale
		}
		if id == classifier.BiasFeature {
			result[i].Value -= scoreThreshold
		}
	}
	return result
}

// addNaiveBayes adds each word's scaled log-likelihood ratio of spam to ham to its weight. The SVM concentrates on
// the few words that suffice to separate the examples. Giving the other words some weight halves the false
// positives on newsletters.
func addNaiveBayes(examples []example, vocab []uint64, weights []float64) {
	type classCounts struct{ spam, ham float64 }
	uses := make([]classCounts, len(vocab))
	var total classCounts
	for i := range examples {
		e := &examples[i]
		add := func(to *classCounts) {
			if e.label > 0 {
				to.spam += 1 / e.regularizer
			} else {
				to.ham += 1 / e.regularizer
			}
		}
		add(&total)
		for _, idx := range e.indexes {
			add(&uses[idx])
		}
	}
	smoothing := 2 * errorCost
	for i, w := range uses {
		if vocab[i] >= classifier.NumTraits {
			rate := (w.spam + smoothing) / (total.spam + 2*smoothing) * (total.ham + 2*smoothing) / (w.ham + smoothing)
			weights[i] += float64(naiveBayesWeight * math.Log(rate))
		}
	}
}

// update performs one coordinate descent step for e and returns the magnitude of the gradient.
func (e *example) update(weights []float64) float64 {
	sum := 0.0
	for i, idx := range e.indexes {
		sum += float64(weights[idx] * e.values[i])
	}
	gradient := float64(e.label*sum) - 1 + float64(e.alpha*e.regularizer)
	if e.alpha == 0 && gradient > 0 {
		return 0
	}
	oldAlpha := e.alpha
	e.alpha = max(0, oldAlpha-gradient/e.squaredNorm)
	step := (e.alpha - oldAlpha) * e.label
	for i, idx := range e.indexes {
		weights[idx] += float64(step * e.values[i])
	}
	return math.Abs(gradient)
}

// buildVocabulary returns the sorted features to train on: all traits, and the words that occur in at least
// minOrigins origins.
func buildVocabulary(msgs []*message) []uint64 {
	type use struct {
		feature uint64
		origin  int
	}
	origins := map[string]int{}
	var uses []use
	for _, m := range msgs {
		if _, ok := origins[m.origin]; !ok {
			origins[m.origin] = len(origins)
		}
		for _, f := range m.trainFeatures {
			uses = append(uses, use{f, origins[m.origin]})
		}
	}
	slices.SortFunc(uses, func(a, b use) int {
		return cmp.Or(cmp.Compare(a.feature, b.feature), cmp.Compare(a.origin, b.origin))
	})
	uses = slices.Compact(uses)
	var vocab []uint64
	for i, n := 0, 0; i < len(uses); i += n {
		n = 1
		for i+n < len(uses) && uses[i+n].feature == uses[i].feature {
			n++
		}
		if n >= minOrigins || uses[i].feature < classifier.NumTraits {
			vocab = append(vocab, uses[i].feature)
		}
	}
	return vocab
}

func buildExamples(msgs []*message, vocab []uint64) []example {
	perOrigin := map[string]int{}
	for _, m := range msgs {
		perOrigin[m.origin]++
	}
	examples := make([]example, len(msgs))
	for i, m := range msgs {
		e := &examples[i]
		traits := 0
		for _, f := range m.trainFeatures {
			if idx, ok := slices.BinarySearch(vocab, f); ok {
				e.indexes = append(e.indexes, int32(idx))
				if f < classifier.NumTraits {
					traits++ // traits sort first
				}
			}
		}
		c := errorCost
		if n := perOrigin[m.origin]; n > maxFullWeightMessages {
			c *= math.Sqrt(maxFullWeightMessages / float64(n))
		}
		if m.folder == "hard" {
			c *= hardHamWeight
		}
		e.label, e.regularizer = -1, 1/(2*c)
		if m.isSpam() {
			e.label = 1
		}
		e.squaredNorm = e.regularizer
		e.values = make([]float64, len(e.indexes))
		for j := range e.values {
			e.values[j] = traitScale
			if j >= traits {
				e.values[j] = classifier.Scale(len(e.indexes) - traits)
			}
			e.squaredNorm += float64(e.values[j] * e.values[j])
		}
	}
	return examples
}

package filter

import (
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"bsmtpd/filter/classifier"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/test/measure"
	"bsmtpd/test/tier"
)

func TestChainAllocatesLittle(t *testing.T) {
	tier.NoRace(t)
	f, signed := newWarmFilter(t)
	chain := func(data string) func() {
		msg := receivedMessage(data)
		return func() { runChain(t, f, msg) }
	}
	for _, c := range []struct {
		name           string
		do             func()
		objects, bytes int64
	}{
		{"unfiltered", func() { runUnfiltered(t, f) }, 4, 640},
		{"plain text", chain(messageOfSize(4 << 10)), 230, 23 << 10},
		{"HTML", chain(alternativeMessage()), 255, 31 << 10},
		{"signed", chain(signed), 295, 32 << 10},
	} {
		const calls = 20
		cost := measure.Warm(t, 5, func() {
			for range calls {
				c.do()
			}
		}).Per(calls)
		measure.AtMost(t, c.name+": allocations", cost.Allocations, c.objects)
		measure.AtMost(t, c.name+": bytes", cost.Bytes, c.bytes)
	}
}

// The parser and the classifier are reused, and must keep nothing of the previous message.
func TestResultsDoNotDependOnEarlierMail(t *testing.T) {
	spam := sampleHeader + strings.Repeat("> quoted\r\nWIN $4,500,000 now! http://192.0.2.1/%41\r\n", 2000)
	var f Filter
	var c classifier.Classifier
	var got, want []any
	for _, data := range []string{alternativeMessage(), spam, messageOfSize(20 << 10), alternativeMessage()} {
		reused, err := f.summarize(strings.NewReader(data), mimeparse.Primary)
		fresh, freshErr := mimeparse.Summarize(strings.NewReader(data), mimeparse.Primary)
		got = append(got, reused, err, c.Classify(&reused, "", nil))
		want = append(want, fresh, freshErr, classifier.Classify(&fresh, nil))
	}
	for i := range got {
		if !reflect.DeepEqual(got[i], want[i]) {
			t.Errorf("result %d is %.300s, want %.300s", i, fmt.Sprint(got[i]), fmt.Sprint(want[i]))
		}
	}
}

// unreadableState is a kv.Reader whose point reads fail.
type unreadableState struct{ kv.Reader }

func (unreadableState) Get([]byte) ([]byte, error) { return nil, errors.New("unexpected read") }

func TestUnfilteredMailReadsNoState(t *testing.T) {
	f, _ := newWarmFilter(t)
	runUnfiltered(t, f)
	f.deps.Policy = policy.Reader{R: unreadableState{}}
	runUnfiltered(t, f)
}

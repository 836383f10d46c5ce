package wire

import (
	"testing"
	"time"
)

func TestAcceptsNothingFollowsTheFailureAndNotTheText(t *testing.T) {
	for _, c := range []struct {
		words   string
		failure Failure
		want    bool
	}{
		{"451 busy", FailureOther, false},
		{"busy", FailureDeferred, true},
		{"no", FailureRejected, true},
		{"550-no", "", true},
		{"250 ok", "", false},
	} {
		q := QueueSummary{Oldest: time.Unix(1, 0), LastAttempt: time.Unix(2, 0), LastWords: c.words, LastFailure: c.failure}
		if got := q.AcceptsNothing(); got != c.want {
			t.Errorf("%+v: got %t", c, got)
		}
	}
}

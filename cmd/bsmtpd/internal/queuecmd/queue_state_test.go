package queuecmd

import (
	"strings"
	"testing"
	"time"

	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

func TestFailingQueueIsNotShownAsActive(t *testing.T) {
	now := time.Now()
	q := wire.QueueSummary{Messages: 2, Active: "n1", Oldest: now.Add(-time.Hour)}
	if got := joinState(queueState(now, &q)); got != "active" {
		t.Errorf("a healthy queue is %q", got)
	}
	q.Failing, q.Failures, q.LastWords = true, 4, "connection refused"
	got := joinState(queueState(now, &q))
	if want := "retrying, failed 4 times since " + output.Timestamp(q.Oldest) + ", last: connection refused"; got != want {
		t.Errorf("%q, want %q", got, want)
	}
	if q.LastSuccess = now.Add(-time.Minute); !strings.Contains(joinState(queueState(now, &q)), "since "+output.Timestamp(q.LastSuccess)) {
		t.Errorf("it has worked since: %s", joinState(queueState(now, &q)))
	}
}

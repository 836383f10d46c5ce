package delivery

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/host"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// countingSchedule is a State that has only a schedule, and counts the records that are read from it.
type countingSchedule struct {
	State
	due   []spool.Due
	reads int
}

func compareDue(a, b spool.Due) int {
	return cmp.Or(cmp.Compare(a.At, b.At), cmp.Compare(a.Queue, b.Queue))
}

func (s *countingSchedule) add(at mail.Time) spool.QueueName {
	q := spool.QueueName(fmt.Sprint("q", len(s.due))) // has no route to look up
	s.due = append(s.due, spool.Due{Queue: q, At: at, Cause: spool.CauseTimer})
	slices.SortFunc(s.due, compareDue)
	return q
}

func (s *countingSchedule) Schedule(after spool.Due, end mail.Time, _ *error) iter.Seq[spool.Due] {
	return func(yield func(spool.Due) bool) {
		for _, d := range s.due {
			if compareDue(d, after) <= 0 || d.At > end {
				continue
			}
			s.reads++
			if !yield(d) {
				return
			}
		}
	}
}

func TestScansDoNotRereadWaitingQueues(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const queues = 500
		schedule := &countingSchedule{}
		sch := New(testConfig(), Deps{Host: host.Host{Rand: host.System().Rand}, State: schedule, Now: func() mail.Time { return mail.At(time.Now()) }, Metrics: metric.New()})
		scanFor := func(d time.Duration) {
			for end := time.Now().Add(d); !sch.scan.at.After(end); sch.scanDue(time.Now()) {
				time.Sleep(time.Until(sch.scan.at))
			}
		}
		start := sch.Now()
		for i := range queues {
			schedule.add(start.Add(time.Duration(i) * time.Millisecond))
		}
		scanFor(time.Second)
		if n := len(sch.agenda.waiting); n != queues || schedule.reads > 2*queues {
			t.Fatalf("%d of %d queues are waiting after %d reads", n, queues, schedule.reads)
		}

		late := schedule.add(start)
		sch.expectDue(start)
		if scanFor(0); !sch.agenda.Contains(late) {
			t.Error("a queue that was scheduled in the past is not waiting")
		}
		lost := schedule.add(start)
		if scanFor(scanInterval); !sch.agenda.Contains(lost) {
			t.Error("a queue whose wakeup was lost is not waiting")
		}
	})
}

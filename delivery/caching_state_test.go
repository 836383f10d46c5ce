package delivery

import (
	"iter"
	"sync/atomic"

	"bsmtpd/mail"
	"bsmtpd/spool"
)

// cachingState is a State that skips a scan of the schedule if it can find nothing. A scheduler scans every minute, and
// each scan passes all deleted records, which would be the main cost of simulating days.
type cachingState struct {
	spool.Reader
	commits  *atomic.Uint64 // see fixture.commits
	earliest atomic.Pointer[earliestDue]
}

// earliestDue is the result of spool.Reader.NextDue after a number of commits.
type earliestDue struct {
	commits uint64
	at      mail.Time // 0 if the schedule is empty
}

// Schedule implements State.
func (s *cachingState) Schedule(after spool.Due, end mail.Time, err *error) iter.Seq[spool.Due] {
	commits := s.commits.Load()
	earliest := s.earliest.Load()
	if earliest == nil || earliest.commits != commits {
		at, readErr := s.NextDue()
		if readErr != nil {
			return s.Reader.Schedule(after, end, err)
		}
		earliest = &earliestDue{commits, at}
		s.earliest.Store(earliest)
	}
	if earliest.at == 0 || earliest.at > end {
		return func(func(spool.Due) bool) {}
	}
	return s.Reader.Schedule(after, end, err)
}

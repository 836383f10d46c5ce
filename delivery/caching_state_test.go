package delivery

import (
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

// DueAfter implements State.
func (s *cachingState) DueAfter(after spool.Due, now mail.Time, limit int) ([]spool.Due, error) {
	commits := s.commits.Load()
	earliest := s.earliest.Load()
	if earliest == nil || earliest.commits != commits {
		at, err := s.NextDue()
		if err != nil {
			return nil, err
		}
		earliest = &earliestDue{commits, at}
		s.earliest.Store(earliest)
	}
	if earliest.at == 0 || earliest.at > now {
		return nil, nil
	}
	return s.Reader.DueAfter(after, now, limit)
}

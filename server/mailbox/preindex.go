package mailbox

import (
	"context"

	"bsmtpd/mail"
)

// maxIndexQueue is how many accounts may wait to be opened. Others are when they grow again, or when somebody comes.
const maxIndexQueue = 64

// ScheduleIndex is told of a mailbox that has become large. Its folders are opened now, so that its customer does
// not wait for that when he first comes. It never waits.
func (s *Service) ScheduleIndex(login mail.Login) {
	select {
	case s.indexQueue <- login:
	default:
	}
}

// Run opens those folders until ctx ends.
func (s *Service) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case login := <-s.indexQueue:
			sess, err := s.NewSession(login, "")
			if err == nil {
				err = sess.ensureIndexed(ctx)
			}
			if err != nil {
				s.deps.Log.Debug("cannot prepare the folders of a large mailbox in advance", "account", string(login), "error", err)
			}
		}
	}
}

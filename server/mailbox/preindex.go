package mailbox

import (
	"context"

	"bsmtpd/mail"
)

// maxIndexQueue limits the accounts waiting for background indexing. Others are indexed when their mailbox grows
// again or is first opened.
const maxIndexQueue = 64

// ScheduleIndex queues a large mailbox for background indexing, so that the customer's first access is not delayed.
// It never blocks.
func (s *Service) ScheduleIndex(login mail.Login) {
	select {
	case s.indexQueue <- login:
	default:
	}
}

// Run indexes the mailboxes queued by ScheduleIndex until ctx is canceled.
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

package filter

import (
	"context"

	"bsmtpd/filter/learned"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// How much of the memory is looked at in one turn, and how many commands that may lead to. A
// million rows are seen within half an hour, and none of them takes part in a decision when it
// is past its life.
const (
	tidyLook     = 20_000
	tidyCommands = 20
)

// Tidier forgets what is past its life. Only the node that keeps house does so.
type Tidier struct {
	Rows learned.Reader
	To   command.Proposer
	Now  func() mail.Time

	after []byte // the row at which the last turn ended
}

// Tidy is one turn. Where nothing is due, nothing is proposed.
func (t *Tidier) Tidy(ctx context.Context) error {
	left := tidyLook
	for range tidyCommands {
		due, last, err := t.Rows.Due(t.after, t.Now(), left)
		if err != nil {
			return err
		}
		if len(due) > 0 {
			if _, err := command.Propose(ctx, t.To, learned.Expire{Keys: due}); err != nil {
				return err
			}
		}
		if t.after = last; last == nil || len(due) < learned.MaxExpire {
			return nil
		}
	}
	return nil
}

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
	maxPruneScan     = 20_000
	maxPruneCommands = 20
)

// Pruner forgets what is past its life. Only the node that keeps house does so.
type Pruner struct {
	State    learned.Reader
	Proposer command.Proposer
	Now      func() mail.Time

	cursor []byte // the row at which the last turn ended
}

// Prune is one turn. Where nothing is due, nothing is proposed.
func (p *Pruner) Prune(ctx context.Context) error {
	limit := maxPruneScan
	for range maxPruneCommands {
		expired, last, err := p.State.ExpiredKeys(p.cursor, p.Now(), limit)
		if err != nil {
			return err
		}
		if len(expired) > 0 {
			if _, err := command.Propose(ctx, p.Proposer, learned.Expire{Keys: expired}); err != nil {
				return err
			}
		}
		if p.cursor = last; last == nil || len(expired) < learned.MaxExpire {
			return nil
		}
	}
	return nil
}

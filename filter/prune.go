package filter

import (
	"context"

	"bsmtpd/filter/learned"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// Limits of one Prune call: records scanned per command, and commands proposed. A million records are covered
// within half an hour. The delay is harmless, because expired records never affect a decision.
const (
	maxPruneScan     = 20_000
	maxPruneCommands = 20
)

// Pruner deletes the expired records of package learned. It runs only on the node that performs background
// maintenance.
type Pruner struct {
	State    learned.Reader
	Proposer command.Proposer
	Now      func() mail.Time

	cursor []byte // the key at which the previous scan ended
}

// Prune scans the next batch of records and deletes the expired ones. It proposes nothing if none has expired.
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

package housekeeping

import (
	"context"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// What is kept of customers' outgoing mail is looked at in stretches, and then rests: nothing of it
// has to go by the hour. No decision goes by what is past its life.
const (
	maxScanRecords   = 20_000 // rows of a turn
	maxPruneCommands = 20     // that it may lead to
	pruneInterval    = 6 * time.Hour
)

// UsagePruner deletes it on all nodes when it is past its life. Only the node that keeps house does so.
type UsagePruner struct {
	State   relay.Reader
	Cluster interface {
		ExpireRelay(context.Context, relay.Expire) (int, error)
	}
	Now func() mail.Time

	cursor   []byte // the row at which the last turn ended
	nextScan mail.Time
}

// Prune is one turn. Where nothing is due, nothing is proposed.
func (p *UsagePruner) Prune(ctx context.Context) error {
	now := p.Now()
	if now < p.nextScan {
		return nil
	}
	for range maxPruneCommands {
		expired, last, err := p.State.ExpiredKeys(p.cursor, now, maxScanRecords)
		if err != nil {
			return err
		}
		if len(expired) > 0 {
			if _, err := p.Cluster.ExpireRelay(ctx, relay.Expire{Keys: expired}); err != nil {
				return err
			}
		}
		if p.cursor = last; last == nil {
			p.nextScan = now.Add(pruneInterval)
			return nil
		}
		if len(expired) < relay.MaxExpire {
			return nil
		}
	}
	return nil
}

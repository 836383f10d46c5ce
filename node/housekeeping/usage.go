package housekeeping

import (
	"context"
	"time"

	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// Relay records are scanned in batches, with a pause after each full scan. Deletion is not urgent, because no
// decision depends on an expired record.
const (
	maxScanRecords   = 20_000 // records per batch
	maxPruneCommands = 20     // commands per call to Prune
	pruneInterval    = 6 * time.Hour
)

// UsagePruner deletes expired usage records and other expired relay records from the replicated state. It runs only
// on the leader.
type UsagePruner struct {
	State   relay.Reader
	Cluster interface {
		ExpireRelay(context.Context, relay.Expire) (int, error)
	}
	Now func() mail.Time

	cursor   []byte // key at which the last batch ended
	nextScan mail.Time
}

// Prune continues the scan and deletes the expired records that it finds. It proposes nothing if there are none.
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

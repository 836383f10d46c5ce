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
	relayLook     = 20_000 // rows of a turn
	relayCommands = 20     // that it may lead to
	relayRest     = 6 * time.Hour
)

// UsagePruner deletes it on all nodes when it is past its life. Only the node that keeps house does so.
type UsagePruner struct {
	State   relay.Reader
	Cluster interface {
		ExpireRelay(context.Context, relay.Expire) (int, error)
	}
	Now func() mail.Time

	after []byte // the row at which the last turn ended
	rest  mail.Time
}

// Prune is one turn. Where nothing is due, nothing is proposed.
func (t *UsagePruner) Prune(ctx context.Context) error {
	now := t.Now()
	if now < t.rest {
		return nil
	}
	for range relayCommands {
		due, last, err := t.State.ExpiredKeys(t.after, now, relayLook)
		if err != nil {
			return err
		}
		if len(due) > 0 {
			if _, err := t.Cluster.ExpireRelay(ctx, relay.Expire{Keys: due}); err != nil {
				return err
			}
		}
		if t.after = last; last == nil {
			t.rest = now.Add(relayRest)
			return nil
		}
		if len(due) < relay.MaxExpire {
			return nil
		}
	}
	return nil
}

package forwarder

import (
	"context"
	"errors"

	"bsmtpd/account/move"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// overrideBatchBytes is the size at which changes are split. Smaller changes take effect together.
const overrideBatchBytes = 256 << 10

// updateForwards asks the destination for an account's forwards, and stores the differences; see relay.Override.
func (s *Service) updateForwards(ctx context.Context, login mail.Login) error {
	o, err := s.deps.Moves.Outgoing(login)
	if err != nil || !o.IsForwarding() || o.Phase == move.Ending {
		return err
	}
	known, err := relay.ForwardIDs(s.deps.Directory, login)
	if err != nil {
		return err
	}
	reply, err := s.request(ctx, o, &move.Request{WantForwards: true, KnownForwards: known}, nil)
	if mail.KindOf(err) == mail.Invalid { // the destination runs an older release
		return nil
	} else if err != nil {
		return err
	}
	var unreadable error // one damaged record must not keep the other forwards outdated
	var overrides []relay.Override
	for _, report := range reply.Forwards {
		override, err := report.Update(s.deps.Directory, login)
		if override == nil {
			unreadable = errors.Join(unreadable, err)
			continue
		}
		if len(override.Unknown) > 0 {
			s.deps.Log.Warn("a forward of a moved account has recipients that this cluster cannot reach; point the MX records to the destination",
				"account", login, "forward", override.ID.From, "recipients", override.Unknown)
		}
		overrides = append(overrides, *override)
	}
	for len(overrides) > 0 {
		n := 0
		for size := 0; n < len(overrides) && size < overrideBatchBytes; n++ {
			size += overrides[n].Size()
		}
		if err := s.commit(ctx, move.OverrideForwards{Ref: o.Ref, Overrides: overrides[:n]}); err != nil {
			return err
		}
		overrides = overrides[n:]
	}
	return unreadable
}

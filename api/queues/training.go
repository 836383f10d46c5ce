package queues

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"bsmtpd/api/endpoint"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// TrainStored trains the classifier on a stored message as it was received, without the headers that the filter
// prepended.
func TrainStored(ctx context.Context, rd spool.Reader, filter Filter, training policy.TrainRequest, m *spool.Message) error {
	b, err := rd.OpenBody(m.Body)
	if err != nil {
		return err
	}
	defer b.Close()
	training.Message, training.FilterHeaders = "message "+m.ID.String(), m.PrependHeaders
	return filter.Train(ctx, training, policy.Message{Open: func() io.Reader { return b }, Size: m.Size})
}

// trainingSamples returns the items that the action may train on. A release omits mail that was quarantined for anything
// but spam, or for an unknown reason, and counts it in w.Unsafe. Accepting the risk of one attachment must not improve
// the score of similar mail or the sender's reputation.
func (w *actionWorker) trainingSamples(items []spool.Item) (samples []spool.Item, err error) {
	if !w.quarantine || w.cmd.Action != spool.ActRelease {
		return items, nil
	}
	for _, item := range items {
		m, ok, err := w.h.Node.Spool().Message(item.Queue, item.ID)
		if endpoint.IsFatal(err) {
			return nil, err
		}
		if err != nil || !ok {
			continue // the command reports a missing or corrupt message
		}
		sum, _, _, found := policy.CutSummary(m.PrependHeaders)
		if found && sum.Category == policy.CategorySpam {
			samples = append(samples, item)
			continue
		}
		w.AddUnsafe(cmp.Or(string(sum.Category), "unknown"), 1)
		if w.training {
			w.Warn(item.ID.String() + ": not used for training, because it was quarantined as unsafe rather than as spam")
		}
	}
	return samples, nil
}

// train trains each account's classifier on its quarantined messages: as spam if the action removes them, and as
// ham otherwise. It runs before the action. After a crash between the two steps the action can be repeated, and the
// message counts only once. A message that cannot be used for training causes a warning but does not stop the
// action.
func (w *actionWorker) train(items []spool.Item) error {
	for _, item := range items {
		m, ok, err := w.h.Node.Spool().Message(item.Queue, item.ID)
		if err == nil && ok {
			training := policy.TrainRequest{Login: item.Queue.Login(), Spam: w.cmd.Action == spool.ActRemove, By: w.cmd.By}
			if !training.Spam {
				training.Released = m.ID
			}
			err = TrainStored(w.ctx, w.h.Node.Spool(), w.h.Filter, training, &m)
		}
		switch mail.KindOf(err) {
		case mail.Invalid, mail.Limit, mail.Broken:
			w.Warn(fmt.Sprintf("%s: %v", item.ID, err))
		default:
			if err != nil {
				return err
			}
		}
		if err := w.SendIfDue(); err != nil {
			return err
		}
	}
	return nil
}

// trainMailbox trains the caller's mailbox on the items that have been released to it. A failure causes only a warning.
func (w *actionWorker) trainMailbox(items []spool.Item) {
	if w.h.TrainReleased == nil || len(items) == 0 {
		return
	}
	ids := make([]mail.ID, len(items))
	for i, item := range items {
		ids[i] = item.ID
	}
	if err := w.h.TrainReleased(w.ctx, w.mailbox, ids); err != nil {
		w.Warn("cannot train the filter on the released messages: " + err.Error())
	}
}

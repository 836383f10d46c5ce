package queues

import (
	"context"
	"fmt"
	"io"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// TrainStored reads the text as it came: without the fields that the filter has put in front.
func TrainStored(ctx context.Context, rd spool.Reader, filter Filter, training policy.TrainRequest, m *spool.Message) error {
	b, err := rd.OpenBody(m.Body)
	if err != nil {
		return err
	}
	defer b.Close()
	training.Message = "message " + m.ID.String()
	return filter.Train(ctx, training, policy.Message{Open: func() io.Reader { return b }, Size: m.Size})
}

// train lets the filter learn what somebody decides about mail in quarantine, for the account
// that it is kept from. That comes first: who dies in between does it again, and it counts once.
// Where nothing can be learned from a message the decision stands all the same.
func (w *actionWorker) train(items []spool.Item) error {
	for _, item := range items {
		m, ok, err := w.h.Node.Spool().Message(item.Queue, item.ID)
		if err == nil && ok {
			err = TrainStored(w.ctx, w.h.Node.Spool(), w.h.Filter, policy.TrainRequest{Login: item.Queue.Login(), Spam: w.cmd.Action == spool.ActRemove, By: w.cmd.By}, &m)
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

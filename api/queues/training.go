package queues

import (
	"context"
	"fmt"
	"io"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// TeachStored reads the text as it came: without the fields that the filter has put in front.
func TeachStored(ctx context.Context, rd spool.Reader, filter Filter, l policy.TrainRequest, m *spool.Message) error {
	b, err := rd.OpenBody(m.Body)
	if err != nil {
		return err
	}
	defer b.Close()
	l.Message = "message " + m.ID.String()
	return filter.Train(ctx, l, policy.Message{Open: func() io.Reader { return b }, Size: m.Size})
}

// teach lets the filter learn what somebody decides about mail in quarantine, for the account
// that it is kept from. That comes first: who dies in between does it again, and it counts once.
// Where nothing can be learned from a message the decision stands all the same.
func (w *worker) teach(items []spool.Item) error {
	for _, it := range items {
		m, ok, err := w.h.Node.Spool().Message(it.Queue, it.ID)
		if err == nil && ok {
			err = TeachStored(w.ctx, w.h.Node.Spool(), w.h.Filter, policy.TrainRequest{Login: it.Queue.Login(), Spam: w.cmd.Action == spool.ActRemove, By: w.cmd.By}, &m)
		}
		switch mail.KindOf(err) {
		case mail.Invalid, mail.Limit, mail.Broken:
			w.Warn(fmt.Sprintf("%s: %v", it.ID, err))
		default:
			if err != nil {
				return err
			}
		}
		if err := w.Tell(); err != nil {
			return err
		}
	}
	return nil
}

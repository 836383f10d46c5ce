package bounce

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// notify deals with all that is owed about one message. An error: it still stands, try later.
// One command queues the notification and clears the first row. Should the process die
// before the others are cleared, the sender is told of those once more.
func (s *Server) notify(ctx context.Context, rows []spool.PendingDSN) error {
	rows, err := s.clearKnown(ctx, rows)
	if err != nil || len(rows) == 0 {
		return err
	}
	told, err := s.tell(ctx, together(rows))
	if err != nil {
		return err
	}
	if told {
		s.know(rows[1:])
		_, err = s.clearKnown(ctx, rows[1:])
		if err != nil && ctx.Err() == nil {
			s.d.Log.Warn("DSN queued but still marked as pending; will retry", "error", err)
		}
		return nil
	}
	if len(rows) > 1 {
		return s.notify(ctx, rows[1:]) // the first was dropped, or dealt with elsewhere
	}
	return nil
}

// together is one row that has the recipients of all.
func together(rows []spool.PendingDSN) spool.PendingDSN {
	o := rows[0]
	for _, r := range rows[1:] {
		o.To = append(o.To[:len(o.To):len(o.To)], r.To...)
	}
	return o
}

func (s *Server) know(rows []spool.PendingDSN) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, o := range rows {
		s.known[o.Key] = true
	}
}

// clearKnown clears the rows whose sender was told, and returns the others.
func (s *Server) clearKnown(ctx context.Context, rows []spool.PendingDSN) (others []spool.PendingDSN, err error) {
	for _, o := range rows {
		s.mu.Lock()
		known := s.known[o.Key]
		s.mu.Unlock()
		if !known {
			others = append(others, o)
			continue
		}
		if err := command.Do(ctx, s.d.Queue, spool.DiscardDSN{Key: o.Key, Reason: "included in another DSN"}); err != nil && mail.KindOf(err) != mail.NotFound {
			return nil, fmt.Errorf("clear pending DSN for %s: %w", o.Key.ID, err)
		}
		s.mu.Lock()
		delete(s.known, o.Key)
		s.mu.Unlock()
	}
	return others, nil
}

// tell queues a notification; told: its first row is cleared with it.
func (s *Server) tell(ctx context.Context, o spool.PendingDSN) (told bool, err error) {
	if o.From.IsNull() {
		return false, s.waive(ctx, o, waivedPoison, "DSNs are never sent to the null sender")
	}
	place, here, err := s.d.Resolver.Resolve(o.From)
	o.From = cmp.Or(place.To, o.From)
	switch kind := mail.KindOf(err); {
	case err != nil && (kind == mail.NotFound || kind == mail.Denied || kind == mail.Invalid):
		return false, s.waive(ctx, o, waivedSender, err.Error())
	case err != nil:
		return false, fmt.Errorf("look up route for %s: %w", o.From, err)
	case place.Since > o.Arrived:
		return false, s.waive(ctx, o, waivedSender, "the account that now has the sender's address is newer than the message")
	case !here:
		place.Queue = spool.OutboundQueue(o.From.Domain())
	}
	n, err := s.compose(s.withFilling(o), place.Locale)
	var wrong *OptionsError
	if errors.As(err, &wrong) {
		return false, fmt.Errorf("cannot compose DSNs: %w", wrong)
	}
	if err != nil {
		s.d.Log.Error("cannot compose DSN, discarding it; please report this bug",
			"id", o.Key.ID.String(), "queue", string(o.Key.Queue), "error", err)
		return false, s.waive(ctx, o, waivedPoison, err.Error())
	}
	got, err := s.d.Queue.Enqueue(ctx, spool.Enqueue{
		Envelope:   mail.Envelope{From: mail.Null, UTF8: n.UTF8, EightBit: n.EightBit},
		Targets:    []spool.Target{{Queue: place.Queue, To: []mail.Recipient{{Address: o.From, Notify: mail.NotifyNever}}}},
		Size:       int64(len(n.Body)),
		SettlesDSN: &o.Key,
	}, bytes.NewReader(n.Body))
	switch kind := mail.KindOf(err); {
	case kind == mail.NotFound:
		return false, nil // another node was faster
	case kind == mail.Invalid:
		s.d.Log.Error("DSN rejected as invalid, discarding it; please report this bug",
			"id", o.Key.ID.String(), "error", err)
		return false, s.waive(ctx, o, waivedPoison, err.Error())
	case err != nil:
		return false, fmt.Errorf("queue DSN for %s: %w", o.Key.ID, err)
	case got.ID == 0:
		return false, s.waive(ctx, o, waivedRefused, refusalText(place.Queue, got))
	}
	action := actionName(worst(&o))
	s.m.queued.WithLabelValues(action).Inc()
	s.m.delay.Observe(max(0, mail.At(time.Now()).Sub(o.Created).Seconds()))
	s.d.Mail.Bounced(o.Key.ID, got.ID, o.From, action)
	return true, nil
}

// withFilling adds what fills a full account. The row does not say: replicas of older builds write it, too.
func (s *Server) withFilling(o spool.PendingDSN) spool.PendingDSN {
	isFull := func(r spool.DSNRecipient) bool { return r.Cause == spool.FailQuota }
	if s.d.Filling == nil || !slices.ContainsFunc(o.To, isFull) {
		return o
	}
	of, err := s.d.Filling(o.Key.Queue.Login())
	if err != nil {
		return o // it is full all the same
	}
	o.To = slices.Clone(o.To)
	for i, r := range o.To {
		if isFull(r) {
			o.To[i].Reply.Text = of.Annotate(r.Reply.Text)
		}
	}
	return o
}

func refusalText(queue spool.QueueName, got spool.EnqueueResult) string {
	for _, t := range got.Targets {
		switch t.Refusal {
		case spool.OverQuota:
			return fmt.Sprintf("the sender's queue %s is over quota (%s of %s)", queue, mail.Size(t.Usage), mail.Size(t.Quota))
		case spool.NoAccount:
			return fmt.Sprintf("the sender's account (queue %s) no longer exists", queue)
		}
	}
	return fmt.Sprintf("queue %s rejected the DSN", queue)
}

func (s *Server) waive(ctx context.Context, o spool.PendingDSN, cause, reason string) error {
	err := command.Do(ctx, s.d.Queue, spool.DiscardDSN{Key: o.Key, Reason: strings.ToValidUTF8(reason[:min(len(reason), spool.MaxReplyTextBytes)], "")})
	switch {
	case mail.KindOf(err) == mail.NotFound:
		return nil // another node was faster
	case err != nil:
		return fmt.Errorf("discard DSN for %s: %w", o.Key.ID, err)
	}
	s.m.waived.WithLabelValues(cause).Inc()
	s.d.Mail.BounceDropped(o.Key.ID, reason)
	return nil
}

package pickup

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"
	"bsmtpd/server/pickup/maildrop"
	"bsmtpd/spool"
)

// noticesHour is how many notifications go out in an hour: a program that sends spam, and may not,
// would fill somebody's mailbox. The log has them all.
const noticesHour = 20

// giveBack tells the sender of a file's mail that nobody takes it. Programs mostly send as a user of
// this machine, whose mail the postmaster gets. So does he if there is no way to the sender. An error
// is one of the node: it is tried again.
func (k *Collector) giveBack(ctx context.Context, name string, by *host.OwnedFile, l maildrop.Letter, text []byte, why string) error {
	if time.Since(k.hour) >= time.Hour {
		k.hour, k.told = time.Now(), 0
	}
	note := "notice-" + name
	if k.told >= noticesHour || l.Quiet || len(note) > maxName {
		return nil
	}
	p := &parcel{Collector: k, set: k.set.Load(), by: by, name: name}
	master := cmp.Or(k.deps.Postmaster(), mail.Address("postmaster@"+k.deps.Hostname))
	from, err := p.sender(&l)
	if err != nil {
		from = master
	}
	if from == "" { // it was a notification itself
		return nil
	}
	to, queue, err := p.queueOf(ctx, string(from))
	if err != nil && from != master {
		to, queue, err = p.queueOf(ctx, string(master))
	}
	if mail.KindOf(err) == mail.Unavailable || ctx.Err() != nil { // the postmaster's home could not be made now
		return &mail.Error{Kind: mail.Unavailable, Err: cmp.Or(err, ctx.Err())}
	}
	if err != nil {
		return nil // refuse tells the log
	}
	body, _ := clean(text, k.deps.Forged)
	letter, err := k.deps.Return(k.owed(from, l.To, why, body), bytes.NewReader(body))
	if err != nil {
		return nil
	}
	m := spool.EnqueueFiltered{Enqueue: spool.Enqueue{Targets: []spool.Target{{Queue: queue, To: []mail.Recipient{{Address: to, Notify: mail.NotifyNever}}}}, Size: int64(len(letter))}}
	m.Enqueue.Envelope.UTF8, m.Enqueue.Envelope.EightBit = to.NeedsUTF8(), true
	_, err = k.enqueue(ctx, note, m, nil, letter)
	switch {
	case err == nil:
		k.gone = nil
		k.told++
	case mail.KindOf(err) == mail.Exists:
	case mail.KindOf(err) == mail.Unavailable, mail.KindOf(err) == mail.LowSpace, ctx.Err() != nil:
		return &mail.Error{Kind: mail.Unavailable, Err: err}
	default:
		k.deps.Log.Warn("cannot send a bounce for a rejected local submission", "file", name, "to", string(to), "error", err)
	}
	k.fresh = append(k.fresh, note)
	return nil
}

// owed is what the sender hears.
func (k *Collector) owed(from mail.Address, to []string, why string, body []byte) spool.PendingDSN {
	now := mail.At(time.Now())
	o := spool.PendingDSN{From: from, Arrived: now, Created: now, Size: int64(len(body)), EightBit: true}
	for _, text := range to {
		a, err := (&parcel{Collector: k}).parse(text)
		if err != nil {
			a = mail.Address(text)
		}
		o.To = append(o.To, spool.DSNRecipient{Address: a, Action: spool.NotifyFailed, Reply: mail.Reply{Text: why}, LastAttempt: now})
		o.UTF8 = o.UTF8 || a.NeedsUTF8()
	}
	return o
}

// sender is the envelope's, as the program or its user says it.
func (p *parcel) sender(l *maildrop.Letter) (mail.Address, error) {
	from := cmp.Or(p.by.User, fmt.Sprintf("uid-%d", p.by.UID))
	if l.From != nil {
		from = *l.From
	}
	if from == "" {
		return "", nil
	}
	a, err := p.parse(from)
	if err != nil {
		return "", never("invalid sender: %v", err)
	}
	return a, nil
}

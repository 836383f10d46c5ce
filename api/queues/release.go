package queues

import (
	"bytes"
	"context"
	"errors"
	"io"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// maxFreedFields bounds the header fields of one command.
const maxFreedFields = 1 << 20

// letOut releases messages from quarantines to where they would have gone at first.
func (h *ActionHandler) letOut(ctx context.Context, c spool.Act) (spool.ActResult, error) {
	keys, err := h.Node.Policy().Keys()
	if err != nil {
		return spool.ActResult{}, err
	}
	r := releasing{h: h, keys: keys, by: c.By, reason: c.Reason, reader: endpoint.CallerOf(ctx).Address}
	cmd, size := spool.ReleaseQuarantine{By: c.By, Reason: c.Reason}, 0
	propose := func() error {
		if len(cmd.Items) == 0 {
			return nil
		}
		out, err := h.Node.ReleaseQuarantine(ctx, cmd)
		r.add(out)
		cmd.Items, size = nil, 0
		return err
	}
	for _, it := range c.Items {
		item, err := r.message(ctx, it)
		if err != nil {
			return r.total, err
		}
		if item == nil {
			continue
		}
		cmd.Items = append(cmd.Items, *item)
		if size += len(item.PrependHeaders); size > maxFreedFields {
			if err := propose(); err != nil {
				return r.total, err
			}
		}
	}
	err = propose()
	return r.total, err
}

// releasing lets messages out of quarantines.
type releasing struct {
	h          *ActionHandler
	keys       []policy.Key
	by, reason string
	reader     mail.Address // the only recipient who gets them; empty: all do

	total spool.ActResult
}

func (r *releasing) add(a spool.ActResult) {
	r.total.Done += a.Done
	r.total.Missing += a.Missing
	r.total.Refused = append(r.total.Refused, slices.Compact(a.Refused)...) // both queues of a full account say the same
}

// message sends a message on for those whose mail is forwarded, and says where it goes for the others,
// and what its header tells from then on; nil: there are none. Of one that has gone, or is damaged, the
// command says so.
func (r *releasing) message(ctx context.Context, it spool.Item) (*spool.ReleaseItem, error) {
	out := &spool.ReleaseItem{Item: it}
	msg, ok, err := r.h.Node.Spool().Message(it.Queue, it.ID)
	if !ok || mail.KindOf(err) == mail.Broken {
		return out, nil
	}
	if err != nil {
		return nil, err
	}
	out.SkipBytes = msg.SkipBytes
	if out.PrependHeaders, err = r.h.vouched(&msg, r.keys, r.by); err != nil {
		return nil, err
	}
	var ways []*wayOn
	for i := range msg.To {
		to := &msg.To[i]
		if r.reader != "" && !strings.EqualFold(string(to.Address), string(r.reader)) {
			continue
		}
		d, err := r.h.Node.Directory().Lookup(to.Address)
		if err != nil && mail.KindOf(err) != mail.Broken {
			return nil, err
		}
		if way, err := r.wayOn(&msg, to, d, out); err != nil {
			return nil, err
		} else if way != nil {
			ways = joined(ways, way)
		} else {
			out.Targets = targeted(out.Targets, it.Queue.Login(), to.Address, d)
		}
	}
	var on spool.ActResult
	for _, way := range ways {
		if err := r.sendOn(ctx, &msg, way, &on); err != nil {
			return nil, err
		}
	}
	if len(out.Targets) > 0 { // it counts once
		on.Done = 0
	}
	if r.add(on); len(out.Targets) == 0 && on.Done+on.Missing+len(on.Refused) > 0 {
		return nil, nil
	}
	return out, nil
}

// targeted adds a recipient to the queue in which his mail waits. A domain may have gone since, or be
// somebody else's now: mail that waits stays with the account, and so does this.
func targeted(all []spool.Target, login mail.Login, a mail.Address, d directory.Destination) []spool.Target {
	anothers := d.Domain != nil && d.Domain.Login != login // whose kind says nothing of this account
	q := spool.InboundQueue(login, d.InMailbox() && !anothers || d.Kind == directory.NoSuchMailbox)
	to := mail.Recipient{Address: a}
	if i := slices.IndexFunc(all, func(t spool.Target) bool { return t.Queue == q }); i >= 0 {
		all[i].To = append(all[i].To, to)
		return all
	}
	return append(all, spool.Target{Queue: q, To: []mail.Recipient{to}})
}

// wayOn is where a message goes from the quarantine, for some recipients whose mail is forwarded.
type wayOn struct {
	of      []mail.Address
	targets []spool.Target
	copies  []spool.Copy
	passed  []history.Forward
}

// wayOn says where a recipient has his mail forwarded; nil: nowhere. own is what a copy of his has.
func (r *releasing) wayOn(msg *spool.Message, to *spool.Recipient, d directory.Destination, own *spool.ReleaseItem) (*wayOn, error) {
	if d.Account == nil || d.Account.Login != msg.Queue.Login() || !r.h.Node.SupportsQuarantineForward() {
		return nil, nil
	}
	targets, copies, passed, err := r.h.Forwarding.Release(msg, to, d, spool.Copy{PrependHeaders: own.PrependHeaders, SkipBytes: own.SkipBytes}, r.h.headerOf(msg))
	if len(targets) == 0 || err != nil {
		return nil, err
	}
	return &wayOn{[]mail.Address{to.Address}, targets, copies, []history.Forward{passed}}, nil
}

// joined adds a way to others. Those that lead to the same people become one: they get the message once.
func joined(all []*wayOn, one *wayOn) (out []*wayOn) {
	for _, o := range all {
		if o.meets(one) {
			o.add(one)
			one = o
		} else {
			out = append(out, o)
		}
	}
	return append(out, one)
}

func (o *wayOn) meets(other *wayOn) bool {
	return slices.ContainsFunc(other.targets, func(t spool.Target) bool {
		return slices.ContainsFunc(t.To, func(r mail.Recipient) bool { return o.has(t.Queue, r.Address) })
	})
}

func (o *wayOn) has(q spool.QueueName, a mail.Address) bool {
	return slices.ContainsFunc(o.targets, func(t spool.Target) bool {
		return t.Queue == q && slices.ContainsFunc(t.To, func(r mail.Recipient) bool { return r.Address == a })
	})
}

func (o *wayOn) add(other *wayOn) {
	o.of, o.passed = append(o.of, other.of...), append(o.passed, other.passed...)
	for n, t := range other.targets {
		i := slices.IndexFunc(o.targets, func(have spool.Target) bool { return have.Queue == t.Queue })
		if i < 0 {
			o.targets, o.copies = append(o.targets, t), append(o.copies, other.copies[n])
			continue
		}
		for _, to := range t.To {
			if !o.has(t.Queue, to.Address) {
				o.targets[i].To = append(o.targets[i].To, to)
			}
		}
	}
}

// sendOn sends a message on.
func (r *releasing) sendOn(ctx context.Context, msg *spool.Message, way *wayOn, on *spool.ActResult) error {
	h := history.Arrival{Forwards: way.passed, Decisions: make([]history.Decision, len(way.targets))}
	for i := range h.Decisions {
		h.Decisions[i].Reason = "released by " + r.by
	}
	past, err := r.h.Node.History().Lookup(history.AttemptID{ID: msg.ID}, msg.Queue.Login())
	if err == nil && len(past) > 0 { // else nobody remembers who had brought it
		h.Client, h.Helo = past[0].Client, past[0].Helo
	}
	_, err = r.h.Node.ForwardQuarantined(ctx, spool.ForwardQuarantined{Item: spool.Item{Queue: msg.Queue, ID: msg.ID}, Recipient: way.of[0], OtherRecipients: way.of[1:], Targets: way.targets, Copies: way.copies,
		By: r.by, Reason: r.reason}, h)
	var said *mail.Error
	switch kind := mail.KindOf(err); {
	case err == nil:
		on.Done = 1
	case kind == mail.NotFound:
		on.Missing = 1
	case (kind == mail.OverQuota || kind == mail.Conflict) && errors.As(err, &said):
		on.Refused = append(on.Refused, msg.ID.String()+": "+said.Error())
	default:
		return err
	}
	return nil
}

// headerOf gives a message's header, to be read again.
func (h *ActionHandler) headerOf(msg *spool.Message) policy.Message {
	text, err := h.Node.Spool().Open(msg)
	if err != nil {
		return policy.Message{Open: func() io.Reader { return strings.NewReader("") }}
	}
	defer text.Close()
	first, _ := io.ReadAll(io.LimitReader(text, peekBytes))
	return policy.Message{Open: func() io.Reader { return bytes.NewReader(first) }, Size: int64(len(first))}
}

// Bounds of what is shown of a message: enough to know it again.
const (
	peekBytes  = 1 << 20 // read
	peekText   = 4 << 10 // of one part
	firstWords = 300     // bytes
)

// vouched are a message's fields with a summary that lets it pass at the customer's server, too,
// and says who wanted that. Without the mark nothing there puts it aside once more.
func (h *ActionHandler) vouched(msg *spool.Message, keys []policy.Key, by string) (string, error) {
	fields := policy.StripSpamFlag(msg.PrependHeaders)
	sum, before, after, found := policy.CutSummary(fields)
	if !found || len(keys) == 0 || len(keys[0].Secret) < policy.MinSecretBytes {
		return fields, nil
	}
	text, err := h.Node.Spool().Open(msg)
	if err != nil {
		return "", err
	}
	defer text.Close()
	header := mimeparse.Open(text, mimeparse.Primary).Header
	sum.Verdict, sum.Node, sum.At = policy.Accept, h.Name, h.Node.Now()
	sum.Reason = strings.TrimSuffix("released by "+by+"; quarantined for: "+sum.Reason, "; quarantined for: ")
	return before + sum.Header(keys[0], policy.IdentityOf(header.Get)) + after, nil
}

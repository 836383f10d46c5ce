package enforce

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"bsmtpd/filter/policy"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail/mimeparse"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

const (
	freshTime  = 10 * time.Second // to learn what the other nodes know
	maxSubject = 2 << 10          // bytes of one that are looked at
)

// Recipient may refuse one recipient of a message. l needs neither For, Hop nor Subject. Errors are *policy.Rejection, or
// else faults.
func (d *Desk) Recipient(ctx context.Context, l rulebook.Mail) error {
	b, err := d.book()
	if err != nil || len(b.Rules) == 0 {
		return err
	}
	return d.recipient(ctx, b, l)
}

func (d *Desk) recipient(ctx context.Context, b *rulebook.Book, l rulebook.Mail) error {
	if l.For = l.Queue.Login(); b.Routes {
		l.Hop = d.hop(l.Queue, l.To)
	}
	about := fmt.Sprintf("<%s>: ", l.To)
	if err := d.refuses(ctx, b, &l, false, about); err != nil {
		return err
	}
	// The command that keeps the message decides. What is known to be full is told here, where it costs no others their mail.
	now := d.Cluster.Now()
	for _, r := range b.Rules {
		if r.Terms.Action != rulebook.Limit || r.Terms.When.Subject != "" || !r.InForce(now) || !r.Matches(&l) {
			continue
		}
		t, err := d.Cluster.Rulebook().Tally(r.ID)
		if err != nil {
			return err
		}
		if t.Full(&r.Terms, now) {
			return d.refusal(&r.Rule, about)
		}
	}
	return nil
}

// refuses decides once more before it does so for good: the rule may have been removed on another node.
func (d *Desk) refuses(ctx context.Context, b *rulebook.Book, l *rulebook.Mail, whole bool, about string) (err error) {
	r := b.Refuses(l, whole, d.Cluster.Now())
	if r != nil && r.Terms.Permanent && d.Fresh != nil {
		ctx, cancel := context.WithTimeout(ctx, freshTime)
		defer cancel()
		if d.Fresh(ctx) != nil || !d.changeable() {
			unsure := r.Rule
			unsure.Terms.Permanent, unsure.Terms.Reply = false, ""
			return d.refusal(&unsure, about)
		}
		if b, err = d.book(); err != nil {
			return err
		}
		r = b.Refuses(l, whole, d.Cluster.Now())
	}
	if r == nil {
		return nil
	}
	return d.refusal(&r.Rule, about)
}

// changeable reports whether a rule could be removed now. One that cannot must not return mail.
func (d *Desk) changeable() bool {
	level, err := d.Cluster.Speaks()
	return err == nil && level >= rulebook.Level
}

// refusal counts one. Customers read the history, so it names the rule and not its reason.
func (d *Desk) refusal(r *rulebook.Rule, about string) error {
	d.matches.WithLabelValues(string(r.Terms.Action)).Inc()
	d.mu.Lock()
	d.refusals[r.ID]++
	d.mu.Unlock()
	hint(d.noted)
	no := &policy.Rejection{Reply: r.Refusal(), Reason: rulebook.Reason, Detail: "refused by provider " + r.ID.String()}
	if no.Text = about + no.Text; r.Terms.Action == rulebook.Limit {
		no.Detail = "over the limit of provider " + r.ID.String()
	}
	return no
}

// Message may refuse a whole message for its subject, and says which rules hold, suspend or limit it. Errors are as of
// Recipient. text is an io.ReaderAt, and is left as it is.
func (d *Desk) Message(ctx context.Context, a spool.EnqueueFiltered, seen history.Arrival, text io.Reader) (rulebook.Screening, error) {
	b, err := d.book()
	if err != nil {
		return rulebook.Screening{}, err
	}
	l := rulebook.Mail{By: seen.Submitter, From: a.Enqueue.Envelope.From, Client: seen.Client, Helo: seen.Helo}
	if b.Subjects {
		at, ok := text.(io.ReaderAt)
		if !ok {
			return rulebook.Screening{}, errors.New("message data cannot be reread; please report this bug")
		}
		l.Subject = subjectOf(io.NewSectionReader(at, 0, a.Enqueue.Size))
		if err := d.refuses(ctx, b, &l, true, ""); err != nil {
			return rulebook.Screening{}, err
		}
	}
	return d.screen(b, l, a, seen, true), nil
}

// screen marks the targets that each rule holds or suspends, and with limits also those that a rule limits.
func (d *Desk) screen(b *rulebook.Book, l rulebook.Mail, a spool.EnqueueFiltered, seen history.Arrival, limits bool) rulebook.Screening {
	s := rulebook.Screening{Newest: b.Newest}
	if len(b.Rules) == 0 {
		return s
	}
	each, now := d.recipients(l, a, seen.Forwards, b.Routes), d.Cluster.Now()
	for _, r := range b.Rules {
		if r.Terms.Action == rulebook.Refuse || r.Terms.Action == rulebook.Limit && !limits || !r.InForce(now) {
			continue
		}
		mark := rulebook.Mark{ID: r.ID}
		for i := range each {
			all := each[i]
			if r.Terms.Action == rulebook.Limit {
				all = named(all, seen.Forwards)
			}
			if matchesOne(r, all) {
				mark.Targets = append(mark.Targets, i)
			}
		}
		if len(mark.Targets) > 0 {
			s.Marks = append(s.Marks, mark)
			d.matches.WithLabelValues(string(r.Terms.Action)).Inc()
		}
	}
	return s
}

func matchesOne(r *rulebook.Matcher, all []rulebook.Mail) bool {
	for i := range all {
		if r.Matches(&all[i]) {
			return true
		}
	}
	return false
}

// named leaves out where mail is forwarded to. A full limit on that could not be told at RCPT, and would put the message
// off for all its recipients.
func named(all []rulebook.Mail, passed []history.Forward) (out []rulebook.Mail) {
	for _, l := range all {
		switch {
		case slices.ContainsFunc(passed, func(p history.Forward) bool { return p.From == l.To }):
			if l.Queue.Login() != l.For {
				l.Queue, l.Hop = "", ""
			}
		case slices.ContainsFunc(passed, func(p history.Forward) bool { return slices.Contains(p.To, l.To) }):
			continue
		}
		out = append(out, l)
	}
	return out
}

// recipients gives l for each recipient of each target. Who has his mail forwarded is one where it goes.
func (d *Desk) recipients(l rulebook.Mail, a spool.EnqueueFiltered, passed []history.Forward, hops bool) [][]rulebook.Mail {
	each := make([][]rulebook.Mail, len(a.Enqueue.Targets))
	for i, t := range a.Enqueue.Targets {
		for _, to := range t.To {
			l.For, l.To, l.Queue = t.Queue.Login(), to.Address, t.Queue
			if hops {
				l.Hop = d.hop(t.Queue, l.To)
			}
			each[i] = append(each[i], l)
			for _, p := range passed {
				if slices.Contains(p.To, to.Address) {
					l.For, l.To = p.Login, p.From
					each[i] = append(each[i], l)
				}
			}
		}
	}
	return each
}

// subjectOf is the subject as people read it.
func subjectOf(text io.Reader) string {
	s := mimeparse.Open(io.LimitReader(text, mimeparse.MaxHeaderBytes), mimeparse.Primary).Header.Decoded("Subject")
	return s[:min(len(s), maxSubject)]
}

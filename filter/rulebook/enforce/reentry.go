package enforce

import (
	"bytes"

	"bsmtpd/filter/rulebook"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Mail that was accepted earlier can enter a queue again: from the trash, a quarantine or a mirror. Rules hold or
// suspend it like new mail. They do not refuse or limit it, because no sender is there to retry.

// ScreenAccepted matches accepted mail that is about to be queued as a new message. header is the beginning of the
// message data. The marks index the message's targets.
func (d *Desk) ScreenAccepted(a spool.EnqueueFiltered, seen history.Arrival, header []byte) (rulebook.Screening, error) {
	b, err := d.book()
	if err != nil {
		return rulebook.Screening{}, err
	}
	l := rulebook.Mail{By: seen.Submitter, From: a.Enqueue.Envelope.From, Client: seen.Client, Helo: seen.Helo}
	if b.Subjects {
		l.Subject = subjectOf(bytes.NewReader(header))
	}
	return d.screen(b, l, a, seen, false), nil
}

// ScreenStored matches n stored messages that are about to enter a queue under their own IDs. load returns message i
// with the queue and the recipients that it will have, or nil if rules do not apply to it. It is called only if there
// are rules. The marks index the messages.
func (d *Desk) ScreenStored(n int, load func(i int) (*spool.Message, error)) (rulebook.Screening, error) {
	b, err := d.book()
	if err != nil {
		return rulebook.Screening{}, err
	}
	s, now := rulebook.Screening{Newest: b.Newest}, d.Cluster.Now()
	targets := make([][]int, len(b.Rules))
	for i := 0; i < n && len(b.Rules) > 0; i++ {
		m, err := load(i)
		if err != nil {
			return s, err
		}
		for k, r := range b.Rules {
			if m != nil && r.Terms.Action.Keeps() && r.InForce(now) && r.Reaches(m.Queue) && d.keeps(r, m) {
				targets[k] = append(targets[k], i)
				d.matches.WithLabelValues(string(r.Terms.Action)).Inc()
			}
		}
	}
	for k, r := range b.Rules {
		if len(targets[k]) > 0 {
			s.Marks = append(s.Marks, rulebook.Mark{ID: r.ID, Targets: targets[k]})
		}
	}
	return s, nil
}

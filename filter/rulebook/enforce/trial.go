package enforce

import (
	"cmp"
	"context"
	"slices"
	"time"

	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
	"bsmtpd/spool/history"
)

// Bounds of a dry run.
const (
	trialPatience = 10 * time.Second // with the history, and again with the queues
	trialPage     = 2000             // attempts that are read at a time
	maxTried      = 5_000_000        // and in all
	maxExamples   = 5                // of each of the two
)

// Try tells what a rule would have matched in the last day, and what it would keep now. It changes nothing.
func (d *Desk) Try(ctx context.Context, terms rulebook.Terms) (rulebook.Trial, error) {
	r, err := rulebook.Compile(rulebook.Rule{Terms: terms})
	if err != nil {
		return rulebook.Trial{}, err
	}
	t := rulebook.Trial{Since: d.Cluster.Now().Add(-rulebook.TrialTime), Unknown: unknown(&terms)}
	if err := d.tryHistory(ctx, r, &t); err != nil || !terms.Action.Keeps() {
		return t, err
	}
	end := time.Now().Add(trialPatience)
	for m := range d.waiting(r, &err) {
		if ctx.Err() != nil || time.Now().After(end) {
			t.Unknown = append(t.Unknown, "The queue scan timed out, so the rule may affect more messages.")
			break
		}
		if m == nil {
			continue
		}
		if t.Queued++; t.Queued <= maxExamples && len(m.To) > 0 {
			t.Examples = append(t.Examples, rulebook.Example{ID: m.ID, At: m.Arrived, Mail: d.queued(m, rulebook.Mail{From: m.From}, false)[0], Queued: true})
		}
	}
	return t, cmp.Or(err, ctx.Err())
}

func unknown(t *rulebook.Terms) (all []string) {
	c := &t.When
	if c.Subject != "" {
		all = append(all, "The history does not store subjects, so the subject condition was ignored and the counts are upper bounds.")
	}
	if c.Route != "" {
		all = append(all, "The counts are based on the current routes.")
	}
	if c.Way == rulebook.Sent || c.Way == "" && c.Account != "" {
		all = append(all, "Past mail between customers cannot be attributed to its sender and is not counted. New mail between customers will match.")
	}
	if t.Action == rulebook.Limit {
		all = append(all, "Retries by deferred senders are not counted.")
	}
	return all
}

// tryHistory goes back from now. A message for several accounts has a row for each, one behind the other.
func (d *Desk) tryHistory(ctx context.Context, r *rulebook.Matcher, t *rulebook.Trial) error {
	var times []mail.Time
	var seen, counted history.AttemptID
	q, end := history.Query{AllAccounts: true, Since: t.Since}, time.Now().Add(trialPatience)
	for page := (history.Page{More: true}); page.More; {
		var err error
		if page, err = d.Cluster.History().Search(&q, page.Next, trialPage); err != nil || ctx.Err() != nil {
			return cmp.Or(err, ctx.Err())
		}
		for i := range page.Entries {
			e := &page.Entries[i]
			if e.AttemptID != seen {
				t.Looked, seen = t.Looked+max(1, e.Count), e.AttemptID
			}
			l, ok := d.matched(r, e)
			if !ok || e.AttemptID == counted {
				continue
			}
			if counted = e.AttemptID; e.Verdict.IsRefusal() {
				t.Refused += max(1, e.Count)
				continue
			}
			if t.Taken, times = t.Taken+1, append(times, e.At); t.Taken <= maxExamples {
				t.Examples = append(t.Examples, rulebook.Example{ID: e.AttemptID.ID, At: e.At, Mail: l})
			}
		}
		if n := len(page.Entries); page.More && n > 0 && (len(times) >= maxTried || time.Now().After(end)) {
			t.Since, page.More = page.Entries[n-1].At, false
			t.Unknown = append(t.Unknown, "The history search timed out before covering the whole day.")
		}
	}
	if r.Terms.Action == rulebook.Limit {
		t.PutOff = putOff(&r.Terms, times)
	}
	return nil
}

func putOff(limit *rulebook.Terms, times []mail.Time) (n int64) {
	var tally rulebook.Tally
	slices.Sort(times)
	for _, at := range times {
		if tally.Full(limit, at) {
			n++
		} else {
			tally.Pass(limit, at)
		}
	}
	return n
}

// matched gives the first recipient of an attempt whom the rule is about.
func (d *Desk) matched(r *rulebook.Matcher, e *history.Entry) (rulebook.Mail, bool) {
	l := rulebook.Mail{From: e.From, Client: e.Client, Helo: e.Helo}
	if e.Outbound {
		l.By = e.Login
	} else {
		l.For = e.Login
	}
	if len(e.To) == 0 {
		return l, r.MayMatch(&l)
	}
	for _, l.To = range e.To {
		if r.Terms.When.Route != "" || r.Terms.Action == rulebook.Suspend {
			l.Queue = spool.OutboundQueue(l.To.Domain())
			if to, err := d.Cluster.Directory().Lookup(l.To); err == nil && to.Account != nil {
				l.Queue = spool.InboundQueue(to.Account.Login, to.InMailbox())
			}
			l.Hop = d.hop(l.Queue, l.To)
		}
		if r.MayMatch(&l) && (r.Terms.Action != rulebook.Suspend || r.Reaches(l.Queue)) {
			return l, true
		}
	}
	return l, false
}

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

// Limits of a dry run.
const (
	dryRunTimeout    = 10 * time.Second // applies separately to the history search and the queue scan
	dryRunPageSize   = 2000             // history entries read at a time
	maxDryRunMatches = 5_000_000        // accepted matches after which the search stops
	maxExamples      = 5                // examples each from the history and from the queues
)

// DryRun reports the mail that a rule would have matched in the last day, and the queued mail that it would hold
// now. It changes nothing.
func (e *Enforcer) DryRun(ctx context.Context, spec rulebook.Spec) (rulebook.DryRunResult, error) {
	r, err := rulebook.Compile(rulebook.Rule{Spec: spec})
	if err != nil {
		return rulebook.DryRunResult{}, err
	}
	res := rulebook.DryRunResult{Since: e.Cluster.Now().Add(-rulebook.DryRunWindow), Caveats: dryRunCaveats(&spec)}
	if err := e.dryRunHistory(ctx, r, &res); err != nil || !spec.Action.HoldsMail() {
		return res, err
	}
	deadline := time.Now().Add(dryRunTimeout)
	for m := range e.scanQueued(r, &err) {
		if ctx.Err() != nil || time.Now().After(deadline) {
			res.Caveats = append(res.Caveats, "The queue scan timed out, so the rule may affect more messages.")
			break
		}
		if m == nil {
			continue
		}
		if res.Queued++; res.Queued <= maxExamples && len(m.To) > 0 {
			res.Examples = append(res.Examples, rulebook.Example{ID: m.ID, At: m.Arrived, Mail: e.expandQueued(m, rulebook.Mail{From: m.From}, false)[0], Queued: true})
		}
	}
	return res, cmp.Or(err, ctx.Err())
}

func dryRunCaveats(spec *rulebook.Spec) (caveats []string) {
	c := &spec.When
	if c.Subject != "" {
		caveats = append(caveats, "The history does not store subjects, so the subject condition was ignored and the counts are upper bounds.")
	}
	if c.Route != "" {
		caveats = append(caveats, "The counts are based on the current routes.")
	}
	if c.Direction == rulebook.Sent || c.Direction == "" && c.Account != "" {
		caveats = append(caveats, "Past mail between customers cannot be attributed to its sender and is not counted. New mail between customers will match.")
	}
	if spec.Action == rulebook.Limit {
		caveats = append(caveats, "Retries by deferred senders are not counted.")
	}
	return caveats
}

// dryRunHistory matches r against the history, newest first. An attempt has consecutive entries for each account
// involved, but is counted only once.
func (e *Enforcer) dryRunHistory(ctx context.Context, r *rulebook.Matcher, res *rulebook.DryRunResult) error {
	var times []mail.Time
	var lastSeen, lastCounted history.AttemptID
	q, deadline := history.Query{AllAccounts: true, Since: res.Since}, time.Now().Add(dryRunTimeout)
	for page := (history.Page{More: true}); page.More; {
		var err error
		if page, err = e.Cluster.History().Search(&q, page.Next, dryRunPageSize); err != nil || ctx.Err() != nil {
			return cmp.Or(err, ctx.Err())
		}
		for i := range page.Entries {
			entry := &page.Entries[i]
			if entry.AttemptID != lastSeen {
				res.Scanned, lastSeen = res.Scanned+max(1, entry.Count), entry.AttemptID
			}
			msg, ok := e.matchEntry(r, entry)
			if !ok || entry.AttemptID == lastCounted {
				continue
			}
			if lastCounted = entry.AttemptID; entry.Verdict.IsRefusal() {
				res.Rejected += max(1, entry.Count)
				continue
			}
			if res.Accepted, times = res.Accepted+1, append(times, entry.At); res.Accepted <= maxExamples {
				res.Examples = append(res.Examples, rulebook.Example{ID: entry.AttemptID.ID, At: entry.At, Mail: msg})
			}
		}
		if n := len(page.Entries); page.More && n > 0 && (len(times) >= maxDryRunMatches || time.Now().After(deadline)) {
			res.Since, page.More = page.Entries[n-1].At, false
			res.Caveats = append(res.Caveats, "The history search timed out before covering the whole day.")
		}
	}
	if r.Spec.Action == rulebook.Limit {
		res.Deferred = countDeferred(&r.Spec, times)
	}
	return nil
}

func countDeferred(limit *rulebook.Spec, times []mail.Time) (n int64) {
	var stats rulebook.Stats
	slices.Sort(times)
	for _, at := range times {
		if stats.AtLimit(limit, at) {
			n++
		} else {
			stats.RecordAccepted(limit, at)
		}
	}
	return n
}

// matchEntry returns the first recipient of a history entry that r matches, and reports whether there is one.
func (e *Enforcer) matchEntry(r *rulebook.Matcher, entry *history.Entry) (rulebook.Mail, bool) {
	msg := rulebook.Mail{From: entry.From, Client: entry.Client, Helo: entry.Helo}
	if entry.Outbound {
		msg.FromAccount = entry.Login
	} else {
		msg.ToAccount = entry.Login
	}
	if msg = e.withOwners(msg); len(entry.To) == 0 {
		return msg, r.MatchesEnvelope(&msg)
	}
	for _, msg.To = range entry.To {
		if r.Spec.When.Route != "" || r.Spec.Action == rulebook.Suspend {
			msg.Queue = spool.OutboundQueue(msg.To.Domain())
			if to, err := e.Cluster.Directory().Lookup(msg.To); err == nil && to.Account != nil {
				msg.Queue = spool.InboundQueue(to.Holder().Login, to.InMailbox())
			}
			msg.NextHop = e.nextHop(msg.Queue, msg.To)
		}
		if r.MatchesEnvelope(&msg) && (r.Spec.Action != rulebook.Suspend || r.AppliesToQueue(msg.Queue)) {
			return msg, true
		}
	}
	return msg, false
}

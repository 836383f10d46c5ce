package dnswatch

import (
	"context"

	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// stretch is how many domains are looked at before the log is told how far the round has come.
const stretch = 200

// round does the next stretch of the way through all domains, if it is time; more: there is another one.
func (w *Watcher) round(ctx context.Context) (more bool) {
	if !w.works(ctx) {
		return false
	}
	from, err := w.d.Rows.ScanProgress()
	if w.failed(ctx, err, "cannot read DNS scan progress; will retry") {
		return false
	}
	var to findings.ScanProgress
	switch now := w.d.Now(); {
	case from.Started == 0, from.Done && now.Sub(from.Started) >= w.set.Load().Every:
		to = findings.ScanProgress{Started: now, LastCompleted: from.LastCompleted}
		for range w.d.Directory.Domains("", &err) {
			to.Domains++
		}
	case from.Done:
		return false
	default:
		to, err = w.walk(ctx, from)
	}
	if mail.KindOf(err) == mail.Broken { // the others are watched all the same; "spool verify" tells of that one
		err = nil
	}
	if err == nil && to != from {
		err = command.Do(ctx, w.d.Keeper, findings.AdvanceScan{From: from, To: to})
	}
	if w.failed(ctx, err, "cannot advance DNS scan; will retry") || to == from {
		return false
	}
	if to.Done {
		w.d.Log.Info("DNS scan of all domains completed", "domains", to.Checked, "took", to.LastCompleted.Sub(to.Started))
	}
	return !to.Done
}

// walk looks at a stretch, and says where the round is then. One that was broken off is walked again.
func (w *Watcher) walk(ctx context.Context, r findings.ScanProgress) (_ findings.ScanProgress, err error) {
	var keys []findings.Key
	for d := range w.d.Directory.Domains(r.Cursor, &err) {
		if keys = append(keys, findings.Key{Login: d.Login, Domain: d.Name}); len(keys) == stretch {
			break
		}
	}
	if err != nil && mail.KindOf(err) != mail.Broken {
		return r, err
	}
	if !w.each(ctx, len(keys), r.Domains, func(g *ground, i int) { w.visit(ctx, g, keys[i], nil) }) {
		return r, nil
	}
	if r.Checked += len(keys); len(keys) < stretch {
		r.Cursor, r.Done, r.LastCompleted = "", true, w.d.Now()
	} else {
		r.Cursor = keys[len(keys)-1].Domain
	}
	return r, nil
}

package dnswatch

import (
	"context"

	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// scanBatchSize is the number of domains checked between commits of the scan progress.
const scanBatchSize = 200

// advanceScan starts a scan of all domains if one is due, or checks the next batch of a running scan. It reports
// whether more batches remain.
func (w *Watcher) advanceScan(ctx context.Context) (more bool) {
	if !w.shouldRun(ctx) {
		return false
	}
	from, err := w.deps.Findings.ScanProgress()
	if w.logIfFailed(ctx, err, "cannot read DNS scan progress; will retry") {
		return false
	}
	var to findings.ScanProgress
	switch now := w.deps.Now(); {
	case from.Started == 0, from.Done && now.Sub(from.Started) >= w.settings.Load().ScanInterval:
		to = findings.ScanProgress{Started: now, LastCompleted: from.LastCompleted}
		for range w.deps.Directory.Domains("", &err) {
			to.Domains++
		}
	case from.Done:
		return false
	default:
		to, err = w.scanBatch(ctx, from)
	}
	if mail.KindOf(err) == mail.Broken { // skip a corrupt domain record; "spool verify" reports it
		err = nil
	}
	if err == nil && to != from {
		err = command.Do(ctx, w.deps.Store, findings.AdvanceScan{From: from, To: to})
	}
	if w.logIfFailed(ctx, err, "cannot advance DNS scan; will retry") || to == from {
		return false
	}
	if to.Done {
		w.deps.Log.Info("DNS scan of all domains completed", "domains", to.Checked, "took", to.LastCompleted.Sub(to.Started))
	}
	return !to.Done
}

// scanBatch checks the next batch of domains and returns the new progress. An interrupted batch makes no progress,
// and so is repeated.
func (w *Watcher) scanBatch(ctx context.Context, scan findings.ScanProgress) (_ findings.ScanProgress, err error) {
	var keys []findings.Key
	for d := range w.deps.Directory.Domains(scan.Cursor, &err) {
		if keys = append(keys, findings.Key{Login: d.Login, Domain: d.Name}); len(keys) == scanBatchSize {
			break
		}
	}
	if err != nil && mail.KindOf(err) != mail.Broken {
		return scan, err
	}
	if !w.forEachPaced(ctx, len(keys), scan.Domains, func(env *environment, i int) { w.processDomain(ctx, env, keys[i], nil) }) {
		return scan, nil
	}
	if scan.Checked += len(keys); len(keys) < scanBatchSize {
		scan.Cursor, scan.Done, scan.LastCompleted = "", true, w.deps.Now()
	} else {
		scan.Cursor = keys[len(keys)-1].Domain
	}
	return scan, nil
}

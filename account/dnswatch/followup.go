package dnswatch

import (
	"context"
	"fmt"
	"sync/atomic"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/spool"
)

// followUpBatchSize is the number of due domains processed before the summary is recomputed.
const followUpBatchSize = 200

// followUp processes a batch of domains that are due for a recheck or a notice, and reports whether more may be
// due. Only followUp sends notices, so the summary counts each one before it is sent.
func (w *Watcher) followUp(ctx context.Context) (more bool) {
	if !w.shouldRun(ctx) {
		w.reportStatus(&findings.Summary{})
		return false
	}
	s, err := w.deps.Findings.Summary(w.deps.Now(), w.NoticeSettings(), followUpBatchSize)
	if w.logIfFailed(ctx, err, "cannot read DNS monitoring state; will retry") {
		return false
	}
	w.reportStatus(s)
	w.currentEnv(ctx) // keeps Warnings current even if nothing is due
	var failed atomic.Bool
	done := w.forEachPaced(ctx, len(s.Due), s.Scan.Domains, func(env *environment, i int) {
		if !w.processDomain(ctx, env, s.Due[i].Key(), s) {
			failed.Store(true)
		}
	})
	return done && !failed.Load() && len(s.Due) == followUpBatchSize
}

// reportStatus updates the metrics and the warning about held notices from a summary.
func (w *Watcher) reportStatus(s *findings.Summary) {
	for _, state := range []findings.State{findings.StateFaulty, findings.StateUnconfirmed, findings.StateUnknown} {
		w.metrics.domains.WithLabelValues(string(state)).Set(float64(s.States[state]))
	}
	if !s.IsHeld() {
		w.metrics.held.Set(0)
		w.holdWarning.Store(nil)
		return
	}
	w.metrics.held.Set(float64(s.Pending))
	warning := fmt.Sprintf("DNS notifications for %d domains are on hold because more than %d in one day suggests a fault on your side; "+
		"review them with bsmtpd dns list, then run bsmtpd dns send or bsmtpd dns skip", s.Pending, s.DailyLimit)
	if w.holdWarning.Swap(&warning) == nil {
		w.deps.Log.Warn("DNS notifications on hold: daily limit exceeded; see bsmtpd dns status", "waiting", s.Pending, "sent", s.Sent, "most", s.DailyLimit)
	}
}

// processDomain checks a domain and stores any change in its status. If s is not nil, it also sends a notice that
// is due.
func (w *Watcher) processDomain(ctx context.Context, env *environment, k findings.Key, s *findings.Summary) (ok bool) {
	old, err := w.deps.Findings.Status(k)
	var acct *directory.Account
	var d *directory.Domain
	if err == nil {
		acct, err = w.deps.Directory.Account(k.Login)
	}
	if err == nil {
		d, err = w.deps.Directory.Domain(k.Domain)
	}
	state := directory.NotMoving
	if err == nil {
		state, err = w.deps.Directory.MoveState(k.Login)
	}
	switch owned := d != nil && d.Login == k.Login; {
	case err != nil:
	case state == directory.MoveClosed:
		return false
	case owned && acct != nil && acct.Inactive == "" && !state.IsFrozen():
		err = w.processActive(ctx, env, old, acct, d, s)
	case old.IsEmpty():
	case d != nil || old.Removed == 0: // no notice: the account is inactive or has moved, or the domain has a new owner
		err = w.commitResult(ctx, findings.Update{Status: emptyRecord(old)}, findings.Notice{})
	case s != nil:
		err = w.processRemoved(ctx, env, old, s)
	}
	return !w.logIfFailed(ctx, err, "cannot complete DNS check of domain; will retry", "account", k.Login, "domain", k.Domain)
}

// processRemoved implements processDomain for a domain that was removed from its account.
func (w *Watcher) processRemoved(ctx context.Context, env *environment, old findings.DomainStatus, s *findings.Summary) error {
	mx := env.runChecks(ctx, []recordCheck{env.mxCheck(old.Domain, false)})[0]
	s, err := w.deps.Findings.RefreshThrottle(*s)
	if err != nil {
		return err
	}
	switch disposition := s.Disposition(&old); {
	case disposition == findings.Skipped, disposition == findings.NothingPending:
		return w.commitResult(ctx, findings.Update{Status: emptyRecord(old)}, findings.Notice{})
	case s.DueNotice(&old) == findings.NoticeRemoval:
		c := findings.Update{Status: old.AfterNotice(findings.NoticeRemoval, s.At), Notice: findings.NoticeRemoval, CountsTowardLimit: disposition == findings.Pending}
		return w.commitResult(ctx, c, findings.Notice{Kind: findings.NoticeRemoval, Status: old, MX: mx})
	}
	return nil
}

// emptyRecord returns an empty status with the key and version of w. Committing it deletes the record.
func emptyRecord(w findings.DomainStatus) findings.DomainStatus {
	return findings.DomainStatus{Login: w.Login, Domain: w.Domain, Version: w.Version}
}

// processActive implements processDomain for a domain of an active account.
func (w *Watcher) processActive(ctx context.Context, env *environment, old findings.DomainStatus, acct *directory.Account, d *directory.Domain, s *findings.Summary) error {
	next := old
	if next.Removed != 0 { // the domain was added again
		next = emptyRecord(next)
	}
	spfNotice, err := w.deps.Relay.SPFProblem(d.Login, d.Name) // the standalone notice sent while monitoring is off
	if err != nil {
		return err
	}
	spfNotified := spfNotice != nil && !spfNotice.Resolved && !next.Notified.Has(findings.SPF)
	results, err := w.checkDomain(ctx, env, acct, d, spfNotified || next.Faults.Has(findings.SPF))
	if err != nil {
		return err
	}
	w.metrics.checks.WithLabelValues(resultLabel(results)).Inc()
	spf, _ := results.Find(findings.SPF)
	if spfNotified && results.Has(findings.SPF) && spf.Verdict.IsFault() {
		next = next.WithNotifiedFault(spf, spfNotice.NotifiedAt)
	}
	now := w.deps.Now()
	next.Added = d.Created
	next = next.AfterCheck(results, now, w.NoticeSettings())
	c, n := findings.Update{Status: next}, findings.Notice{Status: next}
	if s != nil {
		if s, err = w.deps.Findings.RefreshThrottle(*s); err != nil { // an operator can act during the minutes that a batch takes
			return err
		}
		n.Kind = s.DueNotice(&next)
		c = findings.Update{Status: next.AfterNotice(n.Kind, now), Notice: n.Kind, CountsTowardLimit: n.Kind == findings.NoticeChange && s.Disposition(&next) == findings.Pending}
	}
	if c.Status.Equal(&old) && (!spfNotified || spf.Verdict.IsUnknown()) { // a commit also closes the standalone SPF problem
		return nil
	}
	if err := w.commitResult(ctx, c, n); err != nil {
		return err
	}
	from, _ := old.State()
	if to, _ := next.State(); from != to && (from == findings.StateFaulty || to == findings.StateFaulty) {
		w.deps.Log.Info("domain DNS status changed", "account", d.Login, "domain", d.Name, "state", to)
	}
	return nil
}

// resultLabel returns the metric label for the results of a check.
func resultLabel(results findings.Findings) string {
	out := "right"
	for _, f := range results {
		if f.Verdict.IsFault() {
			return "wrong"
		} else if f.Verdict.IsUnknown() {
			out = "unknown"
		}
	}
	return out
}

// commitResult proposes a status update together with its notice, if any.
func (w *Watcher) commitResult(ctx context.Context, c findings.Update, n findings.Notice) (err error) {
	var envelope spool.Enqueue
	var body []byte
	if c.Notice != findings.NoNotice {
		if envelope, body, err = w.deps.ComposeNotice(n); err != nil {
			return fmt.Errorf("compose notification: %w", err)
		}
	}
	queued, err := w.deps.Store.RecordDNSCheck(ctx, c, envelope, body)
	switch attrs := []any{"account", c.Status.Login, "domain", c.Status.Domain, "about", c.Notice}; {
	case err != nil, c.Notice == findings.NoNotice:
	case queued.ID == 0:
		w.deps.Log.Warn("no recipient for DNS notification; set a contact address for the account", attrs...)
	default:
		w.metrics.notices.WithLabelValues(string(c.Notice)).Inc()
		w.deps.Log.Info("DNS notification queued", append(attrs, "letter", queued.ID)...)
	}
	return err
}

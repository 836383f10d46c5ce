package dnswatch

import (
	"context"
	"fmt"
	"sync/atomic"

	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/spool"
)

// maxDue are followed up before the rows are counted anew.
const maxDue = 200

// follow looks at the domains whose second try or letter is due; more: there are others. Nobody else writes
// letters, so the survey has counted each before it leaves.
func (w *Watcher) follow(ctx context.Context) (more bool) {
	if !w.works(ctx) {
		w.tellOf(&findings.Summary{})
		return false
	}
	s, err := w.d.Rows.Summary(w.d.Now(), w.Rules(), maxDue)
	if w.failed(ctx, err, "cannot read DNS monitoring state; will retry") {
		return false
	}
	w.tellOf(s)
	w.stand(ctx) // so that Warnings are of now, although nothing is due
	var stuck atomic.Bool
	done := w.each(ctx, len(s.Due), s.Scan.Domains, func(g *ground, i int) {
		if !w.visit(ctx, g, s.Due[i].Key(), s) {
			stuck.Store(true)
		}
	})
	return done && !stuck.Load() && len(s.Due) == maxDue
}

// tellOf shows the operator what a survey has found.
func (w *Watcher) tellOf(s *findings.Summary) {
	for _, state := range []findings.State{findings.StateFaulty, findings.StateUnconfirmed, findings.StateUnknown} {
		w.metrics.domains.WithLabelValues(string(state)).Set(float64(s.States[state]))
	}
	if !s.IsHeld() {
		w.metrics.held.Set(0)
		w.held.Store(nil)
		return
	}
	w.metrics.held.Set(float64(s.Pending))
	text := fmt.Sprintf("DNS notifications for %d domains are on hold because more than %d in one day suggests a fault on your side; "+
		"review them with bsmtpd dns list, then run bsmtpd dns send or bsmtpd dns skip", s.Pending, s.DailyLimit)
	if w.held.Swap(&text) == nil {
		w.d.Log.Warn("DNS notifications on hold: daily limit exceeded; see bsmtpd dns status", "waiting", s.Pending, "sent", s.Sent, "most", s.DailyLimit)
	}
}

// visit looks at a domain, and writes down what is new. With a survey it writes the letter that is owed, too.
func (w *Watcher) visit(ctx context.Context, g *ground, k findings.Key, s *findings.Summary) (ok bool) {
	was, err := w.d.Rows.Status(k)
	var acct *directory.Account
	var d *directory.Domain
	if err == nil {
		acct, err = w.d.Directory.Account(k.Login)
	}
	if err == nil {
		d, err = w.d.Directory.Domain(k.Domain)
	}
	switch his := d != nil && d.Login == k.Login; {
	case err != nil:
	case his && acct != nil && acct.Inactive == "":
		err = w.watch(ctx, g, was, acct, d, s)
	case was.IsEmpty():
	case d != nil || was.Removed == 0: // a closed account gets no mail, and a domain that is here again has another postmaster
		err = w.note(ctx, findings.Update{Status: blank(was)}, findings.Notice{})
	case s != nil:
		err = w.removed(ctx, g, was, s)
	}
	return !w.failed(ctx, err, "cannot complete DNS check of domain; will retry", "account", k.Login, "domain", k.Domain)
}

// removed is visit for a domain that was taken from an account.
func (w *Watcher) removed(ctx context.Context, g *ground, was findings.DomainStatus, s *findings.Summary) error {
	mx := g.look(ctx, []question{g.mxQuestion(was.Domain)})[0]
	s, err := w.d.Rows.RefreshThrottle(*s)
	if err != nil {
		return err
	}
	switch fate := s.Disposition(&was); {
	case fate == findings.Skipped, fate == findings.NothingPending:
		return w.note(ctx, findings.Update{Status: blank(was)}, findings.Notice{})
	case s.DueNotice(&was) == findings.NoticeRemoval:
		c := findings.Update{Status: was.AfterNotice(findings.NoticeRemoval, s.At), Notice: findings.NoticeRemoval, CountsTowardLimit: fate == findings.Pending}
		return w.note(ctx, c, findings.Notice{Kind: findings.NoticeRemoval, Status: was, MX: mx})
	}
	return nil
}

// blank takes the place of a row, and says nothing.
func blank(w findings.DomainStatus) findings.DomainStatus {
	return findings.DomainStatus{Login: w.Login, Domain: w.Domain, Version: w.Version}
}

// watch is visit for a domain that takes mail.
func (w *Watcher) watch(ctx context.Context, g *ground, was findings.DomainStatus, acct *directory.Account, d *directory.Domain, s *findings.Summary) error {
	is := was
	if is.Removed != 0 { // and added again
		is = blank(is)
	}
	before, err := w.d.Relay.SPFProblem(d.Login, d.Name) // the letter that comes while domains are not watched
	if err != nil {
		return err
	}
	heard := before != nil && !before.Resolved && !is.Notified.Has(findings.SPF)
	look, err := w.look(ctx, g, acct, d, heard || is.Faults.Has(findings.SPF))
	if err != nil {
		return err
	}
	w.metrics.looks.WithLabelValues(result(look)).Inc()
	spf, _ := look.Find(findings.SPF)
	if heard && look.Has(findings.SPF) && spf.Verdict.IsFault() {
		is = is.WithNotifiedFault(spf, before.NotifiedAt)
	}
	now := w.d.Now()
	is.Added = d.Created
	is = is.AfterCheck(look, now, w.Rules())
	c, n := findings.Update{Status: is}, findings.Notice{Status: is}
	if s != nil {
		if s, err = w.d.Rows.RefreshThrottle(*s); err != nil { // a survey's letters take minutes
			return err
		}
		n.Kind = s.DueNotice(&is)
		c = findings.Update{Status: is.AfterNotice(n.Kind, now), Notice: n.Kind, CountsTowardLimit: n.Kind == findings.NoticeChange && s.Disposition(&is) == findings.Pending}
	}
	if c.Status.Equal(&was) && (!heard || spf.Verdict.IsUnknown()) { // the command ends what that letter began, too
		return nil
	}
	if err := w.note(ctx, c, n); err != nil {
		return err
	}
	from, _ := was.State()
	if to, _ := is.State(); from != to && (from == findings.StateFaulty || to == findings.StateFaulty) {
		w.d.Log.Info("domain DNS status changed", "account", d.Login, "domain", d.Name, "state", to)
	}
	return nil
}

// result is a look in one word.
func result(look findings.Findings) string {
	out := "right"
	for _, f := range look {
		if f.Verdict.IsFault() {
			return "wrong"
		} else if f.Verdict.IsUnknown() {
			out = "unknown"
		}
	}
	return out
}

// note proposes a row with its letter.
func (w *Watcher) note(ctx context.Context, c findings.Update, n findings.Notice) (err error) {
	var letter spool.Enqueue
	var body []byte
	if c.Notice != findings.NoNotice {
		if letter, body, err = w.d.Write(n); err != nil {
			return fmt.Errorf("compose notification: %w", err)
		}
	}
	got, err := w.d.Keeper.NoteDNS(ctx, c, letter, body)
	switch about := []any{"account", c.Status.Login, "domain", c.Status.Domain, "about", c.Notice}; {
	case err != nil, c.Notice == findings.NoNotice:
	case got.ID == 0:
		w.d.Log.Warn("no recipient for DNS notification; set a contact address for the account", about...)
	default:
		w.metrics.letters.WithLabelValues(string(c.Notice)).Inc()
		w.d.Log.Info("DNS notification queued", append(about, "letter", got.ID)...)
	}
	return err
}

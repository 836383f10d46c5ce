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
		w.tellOf(&findings.Survey{})
		return false
	}
	s, err := w.d.Rows.Survey(w.d.Now(), w.Rules(), maxDue)
	if w.failed(ctx, err, "cannot read DNS monitoring state; will retry") {
		return false
	}
	w.tellOf(s)
	w.stand(ctx) // so that Warnings are of now, although nothing is due
	var stuck atomic.Bool
	done := w.each(ctx, len(s.Due), s.Round.Domains, func(g *ground, i int) {
		if !w.visit(ctx, g, s.Due[i].Key(), s) {
			stuck.Store(true)
		}
	})
	return done && !stuck.Load() && len(s.Due) == maxDue
}

// tellOf shows the operator what a survey has found.
func (w *Watcher) tellOf(s *findings.Survey) {
	for _, state := range []findings.State{findings.StateWrong, findings.StateDoubted, findings.StateUnknown} {
		w.metrics.domains.WithLabelValues(string(state)).Set(float64(s.States[state]))
	}
	if !s.Held() {
		w.metrics.held.Set(0)
		w.held.Store(nil)
		return
	}
	w.metrics.held.Set(float64(s.Waiting))
	text := fmt.Sprintf("DNS notifications for %d domains are on hold because more than %d in one day suggests a fault on your side; "+
		"review them with bsmtpd dns list, then run bsmtpd dns send or bsmtpd dns skip", s.Waiting, s.Most)
	if w.held.Swap(&text) == nil {
		w.d.Log.Warn("DNS notifications on hold: daily limit exceeded; see bsmtpd dns status", "waiting", s.Waiting, "sent", s.Sent, "most", s.Most)
	}
}

// visit looks at a domain, and writes down what is new. With a survey it writes the letter that is owed, too.
func (w *Watcher) visit(ctx context.Context, g *ground, k findings.Key, s *findings.Survey) (ok bool) {
	was, err := w.d.Rows.Watch(k)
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
	case was.Empty():
	case d != nil || was.Removed == 0: // a closed account gets no mail, and a domain that is here again has another postmaster
		err = w.note(ctx, findings.Note{Watch: blank(was)}, findings.Notice{})
	case s != nil:
		err = w.removed(ctx, g, was, s)
	}
	return !w.failed(ctx, err, "cannot complete DNS check of domain; will retry", "account", k.Login, "domain", k.Domain)
}

// removed is visit for a domain that was taken from an account.
func (w *Watcher) removed(ctx context.Context, g *ground, was findings.Watch, s *findings.Survey) error {
	mx := g.look(ctx, []question{g.mxQuestion(was.Domain)})[0]
	s, err := w.d.Rows.Heed(*s)
	if err != nil {
		return err
	}
	switch fate := s.Fate(&was); {
	case fate == findings.Skipped, fate == findings.NoNews:
		return w.note(ctx, findings.Note{Watch: blank(was)}, findings.Notice{})
	case s.Letter(&was) == findings.Removal:
		c := findings.Note{Watch: was.Sent(findings.Removal, s.At), Letter: findings.Removal, Counted: fate == findings.Counted}
		return w.note(ctx, c, findings.Notice{Letter: findings.Removal, Watch: was, MX: mx})
	}
	return nil
}

// blank takes the place of a row, and says nothing.
func blank(w findings.Watch) findings.Watch {
	return findings.Watch{Login: w.Login, Domain: w.Domain, Written: w.Written}
}

// watch is visit for a domain that takes mail.
func (w *Watcher) watch(ctx context.Context, g *ground, was findings.Watch, acct *directory.Account, d *directory.Domain, s *findings.Survey) error {
	is := was
	if is.Removed != 0 { // and added again
		is = blank(is)
	}
	before, err := w.d.Relay.SPFProblem(d.Login, d.Name) // the letter that comes while domains are not watched
	if err != nil {
		return err
	}
	heard := before != nil && !before.Resolved && !is.Told.Has(findings.SPF)
	look, err := w.look(ctx, g, acct, d, heard || is.Wrong.Has(findings.SPF))
	if err != nil {
		return err
	}
	w.metrics.looks.WithLabelValues(result(look)).Inc()
	spf, _ := look.Of(findings.SPF)
	if heard && look.Has(findings.SPF) && spf.Verdict.Wrong() {
		is = is.Heard(spf, before.NotifiedAt)
	}
	now := w.d.Now()
	is.Added = d.Created
	is = is.After(look, now, w.Rules())
	c, n := findings.Note{Watch: is}, findings.Notice{Watch: is}
	if s != nil {
		if s, err = w.d.Rows.Heed(*s); err != nil { // a survey's letters take minutes
			return err
		}
		n.Letter = s.Letter(&is)
		c = findings.Note{Watch: is.Sent(n.Letter, now), Letter: n.Letter, Counted: n.Letter == findings.Change && s.Fate(&is) == findings.Counted}
	}
	if c.Watch.Equal(&was) && (!heard || spf.Verdict.Unknown()) { // the command ends what that letter began, too
		return nil
	}
	if err := w.note(ctx, c, n); err != nil {
		return err
	}
	from, _ := was.State()
	if to, _ := is.State(); from != to && (from == findings.StateWrong || to == findings.StateWrong) {
		w.d.Log.Info("domain DNS status changed", "account", d.Login, "domain", d.Name, "state", to)
	}
	return nil
}

// result is a look in one word.
func result(look findings.Findings) string {
	out := "right"
	for _, f := range look {
		if f.Verdict.Wrong() {
			return "wrong"
		} else if f.Verdict.Unknown() {
			out = "unknown"
		}
	}
	return out
}

// note proposes a row with its letter.
func (w *Watcher) note(ctx context.Context, c findings.Note, n findings.Notice) (err error) {
	var letter spool.Enqueue
	var body []byte
	if c.Letter != findings.NoLetter {
		if letter, body, err = w.d.Write(n); err != nil {
			return fmt.Errorf("compose notification: %w", err)
		}
	}
	got, err := w.d.Keeper.NoteDNS(ctx, c, letter, body)
	switch about := []any{"account", c.Watch.Login, "domain", c.Watch.Domain, "about", c.Letter}; {
	case err != nil, c.Letter == findings.NoLetter:
	case got.ID == 0:
		w.d.Log.Warn("no recipient for DNS notification; set a contact address for the account", about...)
	default:
		w.metrics.letters.WithLabelValues(string(c.Letter)).Inc()
		w.d.Log.Info("DNS notification queued", append(about, "letter", got.ID)...)
	}
	return err
}

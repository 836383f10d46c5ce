package bounce

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/recipient"
	"bsmtpd/delivery/mailgen"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file sends the pending DSNs that have a spool.ForwardReport. They are no backscatter, so the rate limit does not
// apply.

// splitReports separates the reports about forwards, each as a group of its own, from the DSNs for senders.
func splitReports(page []spool.PendingDSN) (reports []group, others []spool.PendingDSN) {
	for i, dsn := range page {
		if dsn.Report != nil {
			reports = append(reports, page[i:i+1])
		} else {
			others = append(others, dsn)
		}
	}
	return reports, others
}

// sendReport queues a report about a forward. A return stays pending after any error, because it may hold the only copy
// of its message.
func (s *Service) sendReport(ctx context.Context, dsn spool.PendingDSN) error {
	holder, source, err := s.ReportHolder(dsn.Report.Source, dsn.FailedCopy())
	if err != nil {
		return err
	}
	if holder == nil {
		return s.discard(ctx, dsn.Key, discardSender, "the mailbox that forwarded the message no longer exists")
	}
	dsn.Report = &spool.ForwardReport{Kind: dsn.Report.Kind, Source: source}
	dsn.From = s.mailboxAddress(holder)
	dsn.Return = mail.ReturnHeaders
	targets, err := s.reportTargets(&dsn, holder)
	if err != nil {
		return err
	}
	if len(targets) == 0 {
		return s.discard(ctx, dsn.Key, discardSender, "the mailbox is no longer forwarded")
	}
	n, err := s.composeSignedReport(ctx, dsn, holder, targets)
	if err != nil {
		return fmt.Errorf("compose the report about the forward of %s: %w", dsn.Key.ID, err)
	}
	_, err = s.enqueue(ctx, &dsn, n, targets)
	if err != nil && mail.KindOf(err) != mail.NotFound { // otherwise another node has already handled it
		return fmt.Errorf("queue the report about the forward of %s: %w", dsn.Key.ID, err)
	}
	return nil
}

// composeSignedReport composes a report for its targets. A returned message is in a mailbox, which partners must not
// read. Its header is therefore omitted if a partner could read the copy of the report that leaves that mailbox.
func (s *Service) composeSignedReport(ctx context.Context, dsn spool.PendingDSN, holder *directory.Account, targets []spool.Target) (Notice, error) {
	locale := mailgen.Locale(holder.Locale)
	leavesMailbox := dsn.IsReturn() && len(targets) > 1
	if !leavesMailbox || !s.PartnerCanRead(cmp.Or(holder.Contact, postmasterOf(dsn.Report.Source))) {
		return s.composeSigned(ctx, dsn, locale, false)
	}
	n, err := Compose(dsn, nil, s.options(locale))
	if err == nil {
		n.Body = append([]byte(s.Sign(ctx, n.Body)), n.Body...)
	}
	return n, err
}

// postmasterOf returns the postmaster address in the domain of a forward.
func postmasterOf(source mail.ForwardSource) mail.Address {
	return mail.Address("postmaster@" + source.Forward.Domain())
}

// mailboxAddress returns the address of a user mailbox, or of an account's own mailbox.
func (s *Service) mailboxAddress(a *directory.Account) mail.Address {
	if a.IsMailbox() {
		return a.PrimaryAddress()
	}
	return cmp.Or(s.LoginAddress(a.Login), mail.Address(string(a.Login)+"@"+s.Hostname))
}

// reportTargets returns the targets of a report. For a return, the first is the holder's mailbox. An account may never
// read that, so its contact or else its server also gets a report, at most once in limitWindow.
func (s *Service) reportTargets(dsn *spool.PendingDSN, holder *directory.Account) ([]spool.Target, error) {
	mailbox := mailgen.Target(spool.MailboxQueue(holder.Login), dsn.From)
	source := dsn.Report.Source
	switch {
	case dsn.Report.Kind == spool.ReportNotKept:
		return s.addDestinations(nil, dsn)
	case dsn.Report.Kind == spool.ReportPaused: // the destinations may reject this too
		return s.addDestinations(s.addContact(mailbox, holder.Contact, dsn), dsn)
	case holder.IsMailbox() || !s.takeContactReport(holder.Login):
		return mailbox, nil
	case holder.Contact != "" || source.IsMailbox():
		return s.addContact(mailbox, holder.Contact, dsn), nil
	}
	postmaster := s.addContact(nil, postmasterOf(source), dsn)
	isElsewhere := func(t spool.Target) bool { return t.Queue != spool.AccountQueue(holder.Login) }
	return append(mailbox, slices.DeleteFunc(postmaster, isElsewhere)...), nil
}

// addContact adds an address to the targets of a report, unless it is empty or cannot be resolved now.
func (s *Service) addContact(targets []spool.Target, contact mail.Address, dsn *spool.PendingDSN) []spool.Target {
	if contact == "" {
		return targets
	}
	res, err := s.Resolver.Resolve(contact)
	if err != nil || res.Kind == directory.NoSuchMailbox {
		return targets
	}
	return addReaders(targets, &res, dsn)
}

// takeContactReport reports whether an account's contact may get a report now, and records that.
func (s *Service) takeContactReport(login mail.Login) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	now := mail.At(time.Now())
	maps.DeleteFunc(s.contactedAt, func(_ mail.Login, at mail.Time) bool { return windowExpired(at, now) })
	if _, found := s.contactedAt[login]; found {
		return false
	}
	s.contactedAt[login] = now
	return true
}

// addDestinations adds the destinations of a mailbox's forward, where its user reads their mail.
func (s *Service) addDestinations(targets []spool.Target, dsn *spool.PendingDSN) ([]spool.Target, error) {
	res, err := s.Resolver.Resolve(dsn.To[0].Address)
	if err != nil {
		return nil, err
	}
	if res.Move == directory.MoveClosed {
		return nil, res.Move.Err("")
	}
	if res.Expansion == nil || res.Holder().Login != dsn.Report.Source.Login {
		return targets, nil
	}
	return addReaders(targets, &res, dsn), nil
}

// addReaders adds the final recipients of res to the targets of a report, except for the forwarder's mailbox and the
// destinations that have just failed.
func addReaders(targets []spool.Target, res *recipient.Result, dsn *spool.PendingDSN) []spool.Target {
	mailbox := spool.MailboxQueue(dsn.Report.Source.Login)
	return mailgen.AddRecipients(targets, res, func(d recipient.Delivery) bool { return d.Queue == mailbox || hasFailed(dsn, d.To.Address) })
}

// reportNames has the suffix of the catalog keys for each kind of report.
var reportNames = map[spool.ReportKind]string{spool.ReportReturned: "returned", spool.ReportNotKept: "not-kept", spool.ReportPaused: "paused"}

// addReport adds the complete text of a report about a forward, for the mailbox with the address dsn.From.
func (e *explanation) addReport(dsn *spool.PendingDSN, name string) {
	e.Set("account", string(dsn.From))
	if f := dsn.To[0].Forwarding; f != nil && len(f.Rcpts) > 0 {
		e.Set("sender", cmp.Or(string(f.From), "MAILER-DAEMON"))
		e.Set("rcpt", string(f.Rcpts[0].Address))
	}
	e.Section("intro-" + name)
	for _, r := range dsn.To {
		if r.Action == spool.NotifyFailed {
			e.addResult(r)
		}
	}
	e.Sections("do-"+name, "closing")
}

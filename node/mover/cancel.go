package mover

import (
	"context"
	"fmt"
	"slices"
	"time"

	"bsmtpd/account/move"
	"bsmtpd/internal/command"
	"bsmtpd/internal/concurrent"
	"bsmtpd/mail"
)

// forceTimeout is how long a forced cancellation waits for the destination.
const forceTimeout = 5 * time.Second

// Cancel implements moves.Service.
func (s *Service) Cancel(ctx context.Context, login mail.Login, force bool, by string) error {
	o, in, err := s.latest(login)
	if err != nil {
		return err
	}
	if in != nil {
		if err := s.cancelIncoming(ctx, in, force, by); err != nil || !force {
			return err
		}
		// If the account was moving back from a cluster that has failed, it reopens here.
		if o, err = s.moves().Outgoing(login); err != nil || !o.IsForwarding() || o.Problem == "" {
			return err
		}
	}
	if err := s.checkOwner(ctx, o); err != nil {
		return err
	}
	record, err := s.moves().Job(o.Ref)
	switch {
	case err != nil || o.Phase == move.Canceled:
		return err
	case record == nil: // without a job, the account was never closed
		s.cancelAtDestination(ctx, o, "", force)
		return command.Do(ctx, s.deps.Cluster, move.Abort{Ref: o.Ref, By: by})
	case o.Phase == move.Ended:
		return mail.Failf(mail.Conflict, "it is too late to cancel: account %s has been deleted here; move it back from the destination, or, if that has lost it, %s", login, restoreAdvice(o))
	case o.IsForwarding() && force:
		return s.reopen(ctx, o, record.CA, by)
	case o.IsForwarding() && o.Problem != "":
		return mail.Failf(mail.Conflict, "it is too late to cancel: account %s has moved; if the destination has lost it permanently, %s", login, reopenAdvice(o))
	case o.IsForwarding():
		return tooLate(login)
	}
	if err := command.Do(ctx, s.deps.Cluster, move.RequestCancel{Ref: o.Ref, Reason: "requested by " + by, By: by}); err != nil || !force {
		return err
	}
	switch s.cancelAtDestination(ctx, o, record.CA, true) {
	case move.Opened:
		return tooLate(login)
	case move.Canceled:
		return ignoreDecided(s.settle(ctx, o, move.Canceled, by))
	}
	return command.Do(ctx, s.deps.Cluster, move.Abort{Ref: o.Ref, Force: true, By: by})
}

// reopen serves a moved account here again, unless the destination may still serve it.
func (s *Service) reopen(ctx context.Context, o *move.Outgoing, ca, by string) error {
	probeCtx, cancel := context.WithTimeout(ctx, forceTimeout)
	defer cancel()
	probeErr := s.probe(probeCtx, o, route{o.To.URL, ca})
	if err := checkReopening(o, probeErr); err != nil {
		return err
	}
	if move.CauseOf(probeErr) == move.CauseLost {
		s.cancelAtDestination(ctx, o, ca, true) // a destination that was restored in phase staging has reserved the names
	}
	return command.Do(ctx, s.deps.Cluster, move.Abort{Ref: o.Ref, Force: true, By: by})
}

// checkReopening returns mail.Conflict unless the result of a probe allows the source to serve a moved account again.
func checkReopening(o *move.Outgoing, probeErr error) error {
	switch cause := move.CauseOf(probeErr); {
	case probeErr == nil:
		return tooLate(o.Login)
	case cause.AllowsReopening():
		return nil
	case cause == move.CauseRevoked:
		return mail.Failf(mail.Conflict, "the destination still serves account %s; to forward its mail again, run %s",
			o.Login, repeatCommand(o.Login, o.To.URL))
	}
	return mail.Failf(mail.Conflict, "the destination may still serve account %s (%v); "+
		"if it has failed permanently, stop the server at %s and repeat the command", o.Login, probeErr, o.To.URL)
}

// cancelAtDestination asks the destination once to cancel a move. It returns the outcome, or 0 if there is no answer.
// Without force, the destination keeps a verified copy of the account's mail.
func (s *Service) cancelAtDestination(ctx context.Context, o *move.Outgoing, ca string, force bool) move.Phase {
	ctx, cancel := context.WithTimeout(ctx, forceTimeout)
	defer cancel()
	out, err := s.callWithCredential(ctx, o, move.Peer{URL: o.To.URL}, ca, stepCancel, request{MayLackMail: !force})
	if err != nil || out.Phase != move.Opened && out.Cluster != o.To.Cluster {
		return 0
	}
	return out.Phase
}

// hasVerifiedMail reports whether canceling an incoming move would delete a complete copy of an account that has mail.
// A source that was restored may lack that mail. An incomplete copy does not count, because it cannot be opened.
func (s *Service) hasVerifiedMail(in *move.Incoming) bool {
	if in.Phase != move.Staging || !in.Imported {
		return false
	}
	logins, err := s.deps.Cluster.Directory().LoginsOf(in.Login)
	return err != nil || s.moves().HasMail(logins...)
}

// verifiedCopyAdvice says how to keep or delete the complete copy of an account whose source does not continue the
// move. where is "here" or "there", and refers to the destination.
func verifiedCopyAdvice(login mail.Login, where string) string {
	return fmt.Sprintf("if the source is gone or was restored, run %[1]s %[3]s to keep that mail and serve the account, then repeat the move at a restored source; "+
		"if the source has all that mail, run %[2]s %[3]s to delete the copy", commandLine(login, "--end-forwarding --force"), commandLine(login, "--cancel --force"), where)
}

func tooLate(login mail.Login) error {
	return mail.Failf(mail.Conflict, "it is too late to cancel: the destination has opened account %s; move it back from there", login)
}

func (s *Service) cancelIncoming(ctx context.Context, in *move.Incoming, force bool, by string) error {
	if !force && s.hasVerifiedMail(in) {
		text := fmt.Sprintf("canceling here would delete mail of account %s that the source may lack, so cancel the move at the source if it still knows it; %s",
			in.Login, verifiedCopyAdvice(in.Login, "here"))
		return mail.Fail(mail.Conflict, text).WithCode(mail.CodeConfirmationRequired)
	}
	outcome, err := command.Propose(ctx, s.deps.Cluster, move.Cancel{Ref: in.Ref, By: by})
	concurrent.Signal(s.cleanupDue)
	if outcome == move.Opened {
		return tooLate(in.Login)
	}
	return err
}

// EndForwarding implements moves.Service.
func (s *Service) EndForwarding(ctx context.Context, login mail.Login, force bool, by string) error {
	o, err := s.moves().Outgoing(login)
	if err != nil {
		return err
	}
	if found, err := s.dropSources(ctx, login, o, force, by); found || err != nil {
		return err
	}
	if o == nil {
		return mail.Failf(mail.NotFound, "account %s has not moved away from this cluster; end the forwarding at the source", login)
	}
	if err := s.checkOwner(ctx, o); err != nil {
		return err
	}
	if o.Phase == move.Forwarding && !force {
		if err := s.checkNoForwardedMail(login); err != nil {
			return err
		}
	}
	return command.Do(ctx, s.deps.Cluster, move.End{Ref: o.Ref, Force: force, By: by})
}

// checkNoForwardedMail returns an error if the forwards of an account or its users still have outbound mail here. Without
// the account, such a message could not be returned if it fails.
func (s *Service) checkNoForwardedMail(login mail.Login) error {
	users, err := s.deps.Cluster.Directory().MailboxLogins(login)
	if err != nil {
		return err
	}
	id, err := s.deps.Cluster.Spool().FindForwarded(append(users, login))
	if err != nil || id == 0 {
		return err
	}
	return mail.Failf(mail.Conflict, "message %s, from a forward of account %s, is still queued here and could be lost; "+
		`try again later, or first run "bsmtpd queue bounce %[1]s"`, id, login)
}

// dropSources ends, at the destination, the moves of an account whose sources are silent, and reports whether there
// were any. With force, it ends the others too, and first opens an account that has arrived completely. o is the
// account's move away from this cluster, or nil; force applies to that if it is forwarding.
func (s *Service) dropSources(ctx context.Context, login mail.Login, o *move.Outgoing, force bool, by string) (found bool, err error) {
	if o != nil && (o.Phase == move.Ending || o.Phase == move.Forwarding && force || o.Phase == move.Ended && !force) {
		return false, nil
	}
	_, sources := s.surveyMoves()
	for _, in := range slices.Collect(s.moves().AllIncoming(login, &err)) {
		switch {
		case force && in.Phase == move.Staging && in.Imported:
			_, err = command.Propose(ctx, s.deps.Cluster, move.Open{Ref: in.Ref, By: by})
			concurrent.Signal(s.cleanupDue)
		case !in.AcceptsMail() || o != nil && o.Phase == move.Ended || !force && !s.isSilent(&in, sources):
			continue
		}
		if err != nil {
			return true, err
		}
		found, err = true, command.Do(ctx, s.deps.Cluster, move.Revoke{Ref: in.Ref})
	}
	return found, err
}

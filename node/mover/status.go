package mover

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"bsmtpd/account/move"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

var phaseNames = map[move.Phase]string{
	move.Copying: wire.MoveCopying, move.Closed: wire.MoveClosed, move.Forwarding: wire.MoveForwarding, move.Ending: wire.MoveEnding,
	move.Ended: wire.MoveEnded, move.Staging: wire.MoveStaging, move.Opened: wire.MoveOpen, move.Canceled: wire.MoveCanceled,
}

// latest returns an account's current move, which is either outgoing or incoming. A running move precedes one that is
// forwarding, which precedes those that are over.
func (s *Service) latest(login mail.Login) (*move.Outgoing, *move.Incoming, error) {
	o, err := s.moves().Outgoing(login)
	if err != nil {
		return nil, nil, err
	}
	var in *move.Incoming
	for candidate := range s.moves().AllIncoming(login, &err) {
		if candidate.Phase == move.Staging {
			return nil, &candidate, nil
		}
		if in == nil || candidate.Changed > in.Changed {
			in = &candidate
		}
	}
	switch {
	case err != nil:
		return nil, nil, err
	case o == nil && in == nil:
		return nil, nil, mail.Failf(mail.NotFound, "account %s has not moved from or to this cluster; start a move with --to URL", login)
	case in == nil || o.IsActive() || o != nil && o.Changed >= in.Changed:
		return o, nil, nil
	}
	return nil, in, nil
}

// Get implements moves.Service.
func (s *Service) Get(login mail.Login) (wire.Move, error) {
	o, in, err := s.latest(login)
	if err != nil {
		return wire.Move{}, err
	}
	if in != nil {
		m := wire.Move{ID: string(in.ID), Login: login, Incoming: true, Phase: phaseNames[in.Phase], Since: in.Changed.Std(),
			Cluster: in.From.Cluster, Forwarded: in.Received}
		if in.AcceptsMail() && s.isSilent(in, 0) {
			_, sources := s.surveyMoves()
			m.Problem = s.incomingWarning(in, sources)
		}
		return m, nil
	}
	m := wire.Move{ID: string(o.ID), Login: login, Phase: phaseNames[o.Phase], Since: o.Changed.Std(), URL: o.To.URL, Cluster: o.To.Cluster,
		Problem: o.Problem, Forwarded: o.Forwarded}
	if o.MovedAt != 0 {
		m.ClosedMillis = max(1, o.MovedAt.Sub(o.ClosedAt).Milliseconds())
	}
	if o.LastForwarded != 0 {
		m.LastForwarded = o.LastForwarded.Std()
	}
	if o.Phase == move.Forwarding && !o.CopyDeleted {
		m.DeleteAt = o.DeleteAt.Std()
	}
	record, err := s.moves().Job(o.Ref)
	switch {
	case err != nil:
	case record == nil && o.IsRunning():
		m.Problem, m.Stalled = "the move has not been started completely; repeat the command with --to, or use --cancel", true
	case record == nil:
	case o.IsRunning():
		p := record.Progress
		m.Bytes, m.CopiedBytes, m.Problem, m.Stalled, m.Canceling = p.Bytes, p.Copied, p.Problem, p.Stalled, record.CancelBy != ""
		if p.Stalled {
			m.Problem = withAdvice(o, p)
		}
	case o.Phase == move.Canceled:
		m.Problem = cmp.Or(record.CancelReason, "canceled by an operator; see the audit logs of both clusters")
		m.NextSteps = stepsAfterReopening(o)
	case o.Phase == move.Forwarding:
		m.NextSteps, err = s.nextSteps(login, record.Hosts)
	}
	return m, err
}

// stepsAfterReopening says what an account lacks whose move was canceled after it had moved, and how to restore that.
func stepsAfterReopening(o *move.Outgoing) (steps []string) {
	if o.MovedAt == 0 {
		return nil
	}
	if o.Deleting {
		steps = append(steps, "The mail from before the move has been deleted here. To bring it back, "+restoreAdvice(o)+".",
			fmt.Sprintf(`If the forwarding was ending, check that "bsmtpd account show %s" lists all domains and mailboxes.`, o.Login))
	}
	return append(steps,
		fmt.Sprintf(`The mail that the destination has received since %s is not here (%d forwarded). If it has a backup, run "bsmtpd backup restore BACKUP --account %s --repo REPOSITORY".`,
			move.FormatTime(o.MovedAt), o.Forwarded, o.Login),
		"Point the MX records, RADIUS accounting and mail clients back to this cluster.")
}

// nextSteps returns what the operator must do for an account that has moved.
func (s *Service) nextSteps(login mail.Login, hosts move.Hosts) (steps []string, err error) {
	names, err := s.deps.Cluster.Directory().Names(login)
	var domains, backups []string
	for _, name := range names.Domains {
		if d, _ := s.deps.Cluster.Directory().Domain(name); d != nil && d.BackupMX && d.IsPushed() {
			backups = append(backups, string(name))
		} else {
			domains = append(domains, string(name))
		}
	}
	mx := cmp.Or(strings.Join(hosts.MX, ", "), "the destination")
	if len(domains) > 0 {
		steps = append(steps, fmt.Sprintf("Point the MX records of %s to %s, and update their SPF records.", strings.Join(domains, ", "), mx))
	}
	if len(backups) > 0 {
		steps = append(steps, fmt.Sprintf("Point only the backup MX records of %s to %s, keeping the primary MX, and update their SPF records.", strings.Join(backups, ", "), mx))
	}
	clients := "Have the customer change the server names in mail clients and the relayhost"
	if len(hosts.Clients) > 0 {
		clients += " to " + strings.Join(hosts.Clients, ", ")
	}
	return append(steps,
		"Send the account's RADIUS accounting or login events to the destination.",
		clients+", and accept mail from the destination's addresses.",
		fmt.Sprintf("When no more mail is forwarded, run: bsmtpd account move %s --end-forwarding", login)), err
}

// List implements moves.Service.
func (s *Service) List(after mail.Login, errp *error) iter.Seq[wire.Move] {
	return func(yield func(wire.Move) bool) {
		logins := map[mail.Login]bool{} // collected first, so that no iterator stays open while the caller writes
		for o := range s.moves().AllOutgoing(after, errp) {
			logins[o.Login] = true
		}
		for in := range s.moves().AllIncoming("", errp) {
			if in.Login > after {
				logins[in.Login] = true
			}
		}
		for _, login := range slices.Sorted(maps.Keys(logins)) {
			m, err := s.Get(login)
			if err != nil {
				*errp = err
			} else if !yield(m) {
				return
			}
		}
	}
}

package mover

import (
	"fmt"
	"sync"
	"time"

	"bsmtpd/account/move"
	"bsmtpd/mail"
)

const (
	maxWarnings = 10

	closedWarningAge  = 10 * time.Second
	failingWarningAge = 2 * time.Minute // for a failure that may end by itself
	stagingWarningAge = 24 * time.Hour

	// A source is silent after minSilence, or after missing silentProbes probes if that takes longer.
	minSilence, silentProbes = time.Hour, 3
	contactInterval          = minSilence / 4 // between updates of move.Incoming.Heard

	// A survey of more than maxUncached moves is reused for a millisecond per move.
	maxUncached = 1000
)

// survey is the result of reading all moves.
type survey struct {
	mu       sync.Mutex // guards the fields below
	warnings []string
	sources  int // incoming moves that accept mail
	expires  time.Time
}

// Problems describes the moves that need an operator, each with the next command. Only the leader reports those that
// are running.
func (s *Service) Problems() (out []string) {
	for _, o := range s.runningMoves() {
		if record, _ := s.moves().Job(o.Ref); record != nil {
			out = appendText(out, s.runningWarning(o, record.Progress))
		}
	}
	warnings, _ := s.surveyMoves()
	return append(out, warnings...)
}

// Warnings returns the first maxWarnings of Problems, and the number of any others.
func (s *Service) Warnings() []string {
	out := s.Problems()
	if len(out) > maxWarnings {
		out = append(out[:maxWarnings], fmt.Sprintf("%d more account moves have problems; see \"bsmtpd account moves\"", len(out)-maxWarnings))
	}
	return out
}

func appendText(list []string, text string) []string {
	if text == "" {
		return list
	}
	return append(list, text)
}

// surveyMoves returns the warnings that follow from the replicated state, and the number of incoming moves that
// accept mail. It ignores read errors, which "account moves" reports.
func (s *Service) surveyMoves() (warnings []string, sources int) {
	v := &s.survey
	v.mu.Lock()
	defer v.mu.Unlock()
	if time.Now().Before(v.expires) {
		return v.warnings, v.sources
	}
	var read int
	var suspects []move.Incoming
	for o := range s.moves().ActiveOutgoing(new(error)) {
		read, warnings = read+1, appendText(warnings, s.outgoingWarning(&o))
	}
	for in := range s.moves().AllIncoming("", new(error)) {
		if read++; in.AcceptsMail() {
			if sources++; s.isSilent(&in, 0) {
				suspects = append(suspects, in)
			}
		}
	}
	for in := range s.moves().AllStaged(new(error)) {
		suspects = append(suspects, in)
	}
	for _, in := range suspects {
		warnings = appendText(warnings, s.incomingWarning(&in, sources))
	}
	if read > maxUncached {
		v.warnings, v.sources, v.expires = warnings, sources, time.Now().Add(time.Duration(read)*time.Millisecond)
	}
	return warnings, sources
}

// commandLine returns "bsmtpd account move" with flags, in quotes.
func commandLine(login mail.Login, flags string) string {
	return fmt.Sprintf(`"bsmtpd account move %s %s"`, login, flags)
}

func repeatCommand(login mail.Login, url string) string {
	return commandLine(login, "--to "+url+" --to-token-file FILE")
}

// withAdvice returns the problem of a move that has no outcome yet, and what to do about it.
func withAdvice(o *move.Outgoing, p move.Progress) string {
	switch cause := p.Cause(); {
	case !cause.IsRemote():
		return p.Problem
	case cause == move.CauseRevoked:
		return p.Problem + "; run " + repeatCommand(o.Login, o.To.URL)
	case p.Stalled:
		return fmt.Sprintf("%s; if the destination serves the account, or its URL or CA has changed, run %s; otherwise run %s", p.Problem, repeatCommand(o.Login, o.To.URL), commandLine(o.Login, "--cancel --force"))
	}
	return p.Problem + "; if the destination is gone permanently, run " + commandLine(o.Login, "--cancel --force")
}

func (s *Service) runningWarning(o *move.Outgoing, p move.Progress) string {
	switch {
	case o.Phase == move.Closed && p.Problem != "":
		return fmt.Sprintf("account %s is closed, and its mail is deferred, until %s answers: %s", o.Login, o.To, withAdvice(o, p))
	case s.closedFor(o) > closedWarningAge:
		return fmt.Sprintf("account %s is closed, and its mail is deferred, while it moves to %s", o.Login, o.To)
	case p.Problem != "":
		return fmt.Sprintf("account %s is still served here, but its move to %s is failing: %s", o.Login, o.To, withAdvice(o, p))
	}
	return ""
}

// outgoingWarning returns the warning for an active move on which no job works, or "".
func (s *Service) outgoingWarning(o *move.Outgoing) string {
	now := s.deps.Cluster.Now()
	if o.IsRunning() {
		if record, err := s.moves().Job(o.Ref); record != nil || err != nil || now.Sub(o.Began) < failingWarningAge {
			return ""
		}
		return fmt.Sprintf("the move of account %s has not been started completely; run %s, and then start it again", o.Login, commandLine(o.Login, "--cancel"))
	}
	cause := o.Cause()
	mayEndByItself := !cause.IsDisconnected() && now.Sub(o.FailingSince) < failingWarningAge
	if o.Problem == "" || mayEndByItself {
		return ""
	}
	text := fmt.Sprintf("mail for account %s is not forwarded to %s: %s", o.Login, o.To, o.Problem)
	switch {
	case cause == move.CauseRevoked:
		return text + "; run " + repeatCommand(o.Login, o.To.URL)
	case cause == move.CauseLost:
		return fmt.Sprintf("%s; if the destination serves the account, run %s, with another URL if it has moved on; if no cluster serves it, %s", text, repeatCommand(o.Login, o.To.URL), reopenAdvice(o))
	case cause.IsRemote():
		return fmt.Sprintf("%s; the mail waits here; if the destination's URL has changed, run %s; if it is gone permanently, %s", text, repeatCommand(o.Login, "URL"), reopenAdvice(o))
	}
	return text // a problem in this cluster, which comes with its own advice
}

// reopenAdvice says how to serve a moved account at the source again.
func reopenAdvice(o *move.Outgoing) string {
	advice := "run " + commandLine(o.Login, "--cancel --force") + " to serve it here"
	if o.Deleting {
		advice += ", and then " + restoreAdvice(o)
	}
	return advice
}

// restoreAdvice says how to bring back the source's copy of the mail after its deletion.
func restoreAdvice(o *move.Outgoing) string {
	return fmt.Sprintf(`run "bsmtpd backup restore BACKUP --account %s" with the last backup from before %s`, o.Login, o.DeletionTime().Std().UTC().Format(time.RFC3339))
}

// isSilent reports whether the source of a move has missed its probes. The time while this node was down does not
// count. sources is the number of incoming moves that accept mail.
func (s *Service) isSilent(in *move.Incoming, sources int) bool {
	limit := max(minSilence, time.Duration(silentProbes*move.ProbeRounds(sources))*move.ProbeInterval)
	return in.Heard != 0 && s.deps.Cluster.Now().Sub(in.Heard) > limit && time.Since(s.started) > limit
}

// incomingWarning returns the warning for a move that accepts mail or holds names, or "".
func (s *Service) incomingWarning(in *move.Incoming, sources int) string {
	silent := s.isSilent(in, sources)
	switch {
	case in.Purged: // see move.MarkPurged
		return fmt.Sprintf("mail for account %s is deferred, because its move back here was canceled; if the other cluster serves the account, run %s there; otherwise run %s to reject the mail, or to restore the account from a backup",
			in.Login, repeatCommand(in.Login, "URL"), commandLine(in.Login, "--end-forwarding"))
	case in.AcceptsMail() && silent:
		return fmt.Sprintf("%s has not been in contact about account %s since %s; "+
			"if it still serves or forwards the account, as after a restore, run %s there; "+
			"if it is gone or has ended the forwarding, run %s once",
			in.From, in.Login, move.FormatTime(in.Heard), repeatCommand(in.Login, "URL"), commandLine(in.Login, "--end-forwarding"))
	case in.Phase != move.Staging || !silent && s.deps.Cluster.Now().Sub(in.Began) < stagingWarningAge:
		return ""
	case s.hasVerifiedMail(in):
		return fmt.Sprintf("account %s has been moving here since %s, and its mail has arrived; %s", in.Login, move.FormatTime(in.Began), verifiedCopyAdvice(in.Login, "here"))
	}
	text := fmt.Sprintf("account %s has been moving here since %s; if its source has given up, run %s", in.Login, move.FormatTime(in.Began), commandLine(in.Login, "--cancel"))
	if in.Imported {
		text += fmt.Sprintf("; if the source is gone or has deleted the account, run %s to serve it here", commandLine(in.Login, "--end-forwarding --force"))
	} else {
		text += fmt.Sprintf("; if the source is gone or has deleted the account, run %s, and restore the account from a backup of either cluster", commandLine(in.Login, "--cancel"))
	}
	return text
}

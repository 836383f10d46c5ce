package reputation

import (
	"context"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/filter/classifier"
	"bsmtpd/filter/rulebook"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// This file has the leader's work for spam runs. The command that stores a new message decides whether that is held; see
// relay.SpamRun.

// maxExpiryDelay is how long expired spam waits for the rest of its run, so that one notice can list it all.
const maxExpiryDelay = 24 * time.Hour

// SpamNotifier records the steps of spam runs together with their notices. It is implemented by notice.AbuseNotifier.
type SpamNotifier interface {
	ReportSpamRun(ctx context.Context, run *relay.SpamRun, lifetime time.Duration)
	ListExpiredSpam(ctx context.Context, c relay.Client, expired *spool.ExpiredSpam) (isRecorded bool)
	ClearSpamRun(ctx context.Context, c relay.Client, at mail.Time)
}

// spamScan collects the state of all spam runs during one scan of the outbound queues.
type spamScan struct {
	*Enforcer
	now       mail.Time
	lifetime  time.Duration
	senders   map[relay.Client]*spamSender
	anyActive bool
}

// spamSender is a sender's record and a summary of their held spam.
type spamSender struct {
	relay.SpamRun
	account *directory.Account // nil if it was removed

	oldest, newest mail.Time // of the holds that no notice has listed; 0 if there is none
	expired        spool.ExpiredSpam
}

// startSpamScan sends the notices about new runs.
func (e *Enforcer) startSpamScan(ctx context.Context, err *error) *spamScan {
	scan := &spamScan{Enforcer: e, now: e.deps.Now(), lifetime: e.deps.Lifetime(), senders: map[relay.Client]*spamSender{}}
	for run := range e.deps.Relay.SpamRuns(err) {
		scan.sender(run.Client).SpamRun = run
		scan.anyActive = scan.anyActive || run.IsActive(scan.now)
		if run.Since != 0 && !run.Notified {
			e.deps.Spam.ReportSpamRun(ctx, &run, scan.lifetime)
		}
	}
	return scan
}

func (scan *spamScan) sender(c relay.Client) *spamSender {
	s := scan.senders[c]
	if s == nil {
		s = &spamSender{Client: c}
		var err error
		if s.account, err = (directory.Reader{R: scan.deps.Relay.R}).StoredAccount(c.Login); err != nil {
			s.account = &directory.Account{} // a damaged account still exists
		}
		scan.senders[c] = s
	}
	return s
}

// visit returns the action that a spam run requires for a submitted message, or 0.
func (scan *spamScan) visit(m *spool.Message, isBlocked func() bool) spool.Action {
	if len(m.Spam) == 0 && !m.Hold.IsForSpam() {
		return 0
	}
	s := scan.sender(relay.Client{Login: m.Sender.Login, Server: m.Sender.Server})
	if s.account == nil || s.account.LocalAfter(m.Arrived) {
		s = scan.sender(relay.Client{})
	}
	isWanted := classifier.ContainsText(s.Wanted, m.Spam)
	switch {
	case !m.Hold.IsForSpam():
		if isWanted || !s.IsActive(scan.now) || !rulebook.IsUnheldOrSuspended(m.Hold) {
			return 0
		}
		s.addHold(scan.now)
		return spool.ActHold
	case isWanted && !isBlocked() && !scan.matchesHoldRule(m):
		return spool.ActRelease
	case m.Hold.At <= s.ListedUntil:
		return spool.ActRemove
	}
	s.addHold(m.Hold.At)
	if m.Hold.At.Add(scan.lifetime) <= scan.now {
		s.expired.Add(m)
	}
	return 0
}

func (scan *spamScan) matchesHoldRule(m *spool.Message) bool {
	id, err := scan.deps.WouldHold(*m)
	return id != 0 || err != nil
}

func (s *spamSender) addHold(at mail.Time) {
	if s.oldest == 0 || at < s.oldest {
		s.oldest = at
	}
	s.newest = max(s.newest, at)
}

// finish lists the expired mail, and clears the runs that are over. It returns the time until the next scan.
//
// The notice comes first, and the next scan removes the mail that it covers. A crash thus never removes mail silently.
func (scan *spamScan) finish(ctx context.Context) time.Duration {
	wait := rescanInterval
	for c, s := range scan.senders { // order does not matter
		if s.oldest == 0 {
			if s.NeedsClearing(scan.now) {
				scan.deps.Spam.ClearSpamRun(ctx, c, scan.now)
			}
			continue
		}
		due := min(s.newest, s.oldest.Add(min(maxExpiryDelay, scan.lifetime))).Add(scan.lifetime)
		if due > scan.now {
			wait = min(wait, due.Sub(scan.now))
		} else if scan.deps.Spam.ListExpiredSpam(ctx, c, &s.expired) {
			wait = 0
		}
	}
	return wait
}

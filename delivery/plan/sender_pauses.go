package plan

import (
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// senderPauses finds out whose mail an outbound destination answers with 421 or a reset. ErrorBudget such messages pause
// their sender. Cut-offs for as many senders pause their account, and for as many accounts in a row, the whole queue.
type senderPauses struct {
	parties  memo[party, cutOffs]
	accounts memo[party, bool] // those whose first cut-off is recent, and later than the last delivery
}

type cutOffs struct {
	recent   int  // a sender's messages or an account's senders, within Settings.OutboundRetryMin
	hadOlder bool // an account with a lasting problem proves nothing about the others
	last     mail.Time
}

// partiesOf returns the keys of a message's sender and account. Two customers may use the same sender.
func partiesOf(m *spool.Message) (sender, account party) {
	sender, account = senderOf(m), accountOf(m)
	sender.account = account.account
	return sender, account
}

// learnCutOff counts a stored cut-off. Without that, each new message would start the count again.
func (a *Attempt) learnCutOff(m *spool.Message, d *spool.Deferral) {
	if !a.Policy.IsShared || d.Interruptions == 0 {
		return
	}
	s := &a.budget.senders
	isRecent := d.At.Add(a.Settings.OutboundRetryMin) > a.began && !a.Cause.Properties().Request && !a.State.Failing
	if !isRecent || d.Interruptions > 1 {
		c := s.parties[accountOf(m)]
		c.hadOlder = true
		s.parties.put(accountOf(m), c)
	}
	if isRecent {
		s.record(m, d.At, d.At > a.State.LastSuccess)
	}
}

// record counts a cut-off. isInARow means that the destination has accepted nothing since.
func (s *senderPauses) record(m *spool.Message, at mail.Time, isInARow bool) {
	sender, account := partiesOf(m)
	count := func(p party) {
		c := s.parties[p]
		s.parties.put(p, cutOffs{c.recent + 1, c.hadOlder, max(c.last, at)})
	}
	if s.parties[sender].recent == 0 {
		count(account)
	}
	count(sender)
	if isInARow && !s.parties[account].hadOlder {
		s.accounts.put(account, true)
	}
}

func (s *senderPauses) recordDelivery(m *spool.Message) {
	if s.parties == nil {
		return
	}
	sender, account := partiesOf(m)
	delete(s.parties, sender)
	s.parties[account] = cutOffs{hadOlder: s.parties[account].hadOlder}
	clear(s.accounts)
}

// pausedAt returns the last cut-off of m's sender or account if that is paused, and otherwise 0.
func (s *senderPauses) pausedAt(m *spool.Message) mail.Time {
	if s.parties == nil {
		return 0
	}
	sender, account := partiesOf(m)
	for _, c := range []cutOffs{s.parties[sender], s.parties[account]} {
		if c.recent >= ErrorBudget {
			return c.last
		}
	}
	return 0
}

// isThrottled reports whether the destination cuts off the mail of every account.
func (s *senderPauses) isThrottled() bool { return len(s.accounts) >= ErrorBudget }

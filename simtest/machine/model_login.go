package machine

import (
	"bsmtpd/account/directory"
	"bsmtpd/cluster/machine"
	"bsmtpd/spool"
)

// login checks the debouncing of logins (guarantee B6), and that a RADIUS session's Start counts only once.
func (m *spoolModel) login(e directory.Event, r machine.Reply) {
	result := mustResult[directory.EventResult](r)
	if e.Details.Unnamed { // the session selects the account
		e.Login = result.Login
	}
	_, known := m.accounts[e.Login]
	key := string(e.Login) + " " + e.NAS + " " + e.Session
	duplicate := e.Session != "" && m.nasSessions[key]
	if e.Kind == directory.EventOn || !known {
		if result.TriggersPush || result.Unknown != (e.Kind != directory.EventOn) {
			fail(5, "%+v was answered with %+v", e, result)
		}
		return
	}
	m.nasSessions[key] = true
	switch isNewStart := e.Kind == directory.EventStart && !duplicate && e.Details.Parent == ""; {
	case isNewStart && !result.TriggersPush, e.Kind == directory.EventStop && result.TriggersPush:
		fail(5, "%+v was answered with %+v", e, result)
	case !result.TriggersPush:
		return
	}
	last, hasWindow := m.debounceStart[e.Login]
	if inWindow := hasWindow && m.now < last.Add(m.settings.Spool.LoginWindow); result.Debounced != inWindow {
		fail(5, "a login of %s: debounced %v; the last that found mail was %v ago", e.Login, result.Debounced, m.now.Sub(last))
	}
	q := spool.AccountQueue(e.Login)
	if result.Queued != m.queueLen(q) {
		fail(0, "a login of %s reports %d messages; there are %d", e.Login, result.Queued, m.queueLen(q))
	}
	pushable := false // held mail cannot be pushed
	for it, msg := range m.queues {
		pushable = pushable || it.Queue == q && !msg.held
	}
	if !result.Debounced && pushable && (m.isClaimed(q) || !m.isHeld(q)) {
		m.debounceStart[e.Login] = m.now
		m.loginTriggers[e.Login]++
	}
}

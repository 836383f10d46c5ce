package machine

import (
	"bsmtpd/account/directory"
	"bsmtpd/cluster/machine"
	"bsmtpd/spool"
)

// login checks the debounce (B6), and that a session's Start counts once.
func (m *spoolModel) login(e directory.Event, r machine.Reply) {
	seen := answer[directory.EventResult](r)
	_, known := m.accounts[e.Login]
	key := string(e.Login) + " " + e.NAS + " " + e.Session
	again := e.Session != "" && m.sessions[key]
	if e.Kind == directory.EventOn || !known {
		if seen.TriggersPush || seen.Unknown != (e.Kind != directory.EventOn) {
			fail(5, "%+v was answered with %+v", e, seen)
		}
		return
	}
	m.sessions[key] = true
	switch fresh := e.Kind == directory.EventStart && !again; {
	case fresh && !seen.TriggersPush, e.Kind == directory.EventStop && seen.TriggersPush:
		fail(5, "%+v was answered with %+v", e, seen)
	case !seen.TriggersPush:
		return
	}
	last, ever := m.windows[e.Login]
	if within := ever && m.now < last.Add(m.set.Spool.LoginWindow); seen.Debounced != within {
		fail(5, "a login of %s: debounced %v; the last that found mail was %v ago", e.Login, seen.Debounced, m.now.Sub(last))
	}
	q := spool.AccountQueue(e.Login)
	if seen.Queued != m.waiting(q) {
		fail(0, "a login of %s reports %d messages; there are %d", e.Login, seen.Queued, m.waiting(q))
	}
	pushable := false // held mail is nothing that an attempt could push
	for it, msg := range m.queues {
		pushable = pushable || it.Queue == q && !msg.held
	}
	if !seen.Debounced && pushable && (m.live(q) || !m.held(q)) {
		m.windows[e.Login] = m.now
		m.triggers[e.Login]++
	}
}

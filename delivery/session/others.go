package session

import (
	"slices"

	"bsmtpd/spool"
)

// maxServers is how many servers of one target are asked in a session, if each puts mail off.
const maxServers = 4

// MaxAside is how many messages a server puts off before the next one is asked. Below it, all
// that waits is shown to the first: the next one may take nothing.
const MaxAside = PageMessages

// others is a lane's way through the servers of its target. "the SMTP client MUST be able to
// try (and retry) each of the relevant addresses in this list in order, until a delivery attempt
// succeeds" (RFC 5321 section 5.1). Those that cannot be reached are passed by when the
// connection is made; this is about those that talk to us and take a message not now.
type others struct {
	passed int
	over   bool // the others could not be reached: what a server says counts at once
}

// another reports whether there is one more server to ask.
func (l *lane) another(c *conn) bool {
	return !c.LastServer && !l.others.over && l.others.passed < maxServers-1
}

// pass leaves a server for the next one, which gets what this one has put off.
func (l *lane) pass(c *conn) {
	l.others.passed++
	l.f.passed.Store(true)
	l.t.Exclude = append(slices.Clip(l.t.Exclude), c.Remote)
	l.led.renew(true)
}

// back returns to the first server when no other could be reached, for what the feed may still
// give; false: that one has taken nothing either. What was put off stays so.
func (l *lane) back() bool {
	if len(l.t.Exclude) == 0 || l.s.halted() {
		return false
	}
	l.t.Exclude, l.others.over = nil, true
	for _, j := range slices.Clone(l.led.jobs) {
		if l.tell(j) {
			l.close(j)
		}
	}
	return l.luck.inVain == 0
}

// tell reports what servers said last to recipients that they put off; all: there are no
// others.
func (l *lane) tell(j *job) (all bool) {
	if len(j.said) == 0 {
		return false
	}
	said := j.said
	l.s.results.result(j, said, j.remote)
	j.said = nil
	j.to = slices.DeleteFunc(append(j.to, j.off...), func(r spool.Recipient) bool {
		return slices.ContainsFunc(said, func(s spool.RecipientResult) bool { return s.Address == r.Address })
	})
	j.off = nil
	return len(j.to) == 0
}

// putOff keeps those results to itself that the next server may better, and gives the others.
// to are those of asked, in its order.
func (j *job) putOff(asked []spool.Recipient, to []spool.RecipientResult, remote string) (sure []spool.RecipientResult) {
	j.remote = remote
	for i, r := range to {
		if r.Status == spool.Deferred {
			j.off, j.said = append(j.off, asked[i]), append(j.said, r)
		} else {
			sure = append(sure, r)
		}
	}
	return sure
}

// hears forgets what an earlier server said to recipients of whom more is known now.
func (j *job) hears(to []spool.RecipientResult) {
	j.said = slices.DeleteFunc(j.said, func(s spool.RecipientResult) bool {
		return slices.ContainsFunc(to, func(r spool.RecipientResult) bool { return r.Address == s.Address })
	})
}

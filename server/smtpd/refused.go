package smtpd

import (
	"cmp"
	"net/netip"
	"sync"
	"time"

	"bsmtpd/mail"
	"bsmtpd/server/smtpd/strict"
)

// logRefused writes down who was refused what. Whoever looks for an address in the log finds each
// refusal, also of a command that he did not expect there.
func (s *session) logRefused(f *strict.Fault) {
	if s.logged { // by broken
		s.logged = false
		return
	}
	why := ""
	if s.told != nil {
		why = s.told.why
		if s.told.reason == reasonRecipients && why == "" {
			// There is no end to these, and the client comes again: one is enough.
			if !s.tx.crowded {
				s.tx.crowded = true
				s.note("rcpt", s.tx.env.From, mail.Address(s.conn.Path()), f.Reply, "")
			}
			return
		}
	}
	stage, from, to := "connection", mail.Null, mail.Null
	switch verb := s.conn.Verb(); {
	case verb == "MAIL":
		stage, from = "mail", mail.Address(s.conn.Path())
	case verb == "RCPT":
		stage, from, to = "rcpt", s.tx.env.From, mail.Address(s.conn.Path())
	case verb == "AUTH":
		s.note("auth", from, to, f.Reply, why)
		return
	case verb == "DATA" || verb == "BDAT":
		s.note("data", s.tx.env.From, s.onlyRecipient(), f.Reply, why)
		return
	case !f.HangUp:
		if verb != "" {
			why = cmp.Or(why, "in reply to "+verb)
		}
		s.note("command", s.tx.env.From, to, f.Reply, why)
		return
	}
	s.note(stage, from, to, f.Reply, why)
	if s.told != nil && s.told.reason != reasonSyntax && s.told.reason != reasonSequence {
		s.remember(from, to, f.Reply, why)
		s.denied(from, to, f.Reply)
	}
}

// doorman writes down who was turned away before he could say anything. That costs a client nothing, so each
// network is named once in a minute, and so are only some.
type doorman struct {
	mu    sync.Mutex // guards the rest
	since time.Time
	named map[netip.Prefix]bool
}

const maxNamed = 100 // in a minute

func (d *doorman) names(client netip.Addr) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if now := time.Now(); now.Sub(d.since) >= time.Minute {
		d.since, d.named = now, map[netip.Prefix]bool{}
	}
	k := networkOf(client)
	if d.named[k] || len(d.named) >= maxNamed {
		return false
	}
	d.named[k] = true
	return true
}

// note writes a line. Some refusals do not count as mistakes, and a client could fill the disk with
// them: of those there are no more lines than it may make mistakes.
func (s *session) note(stage string, from, to mail.Address, r mail.Reply, why string) {
	s.noted++
	switch most := s.set.MaxErrors + s.set.MaxRefused; {
	case s.noted <= most:
		s.srv.mailLog.Refused(s.name, stage, from, to, r, why)
	case s.noted == most+1:
		s.srv.log.Info("too many rejections on one connection; not logging more until a message is accepted", "client", s.name)
	}
}

package smtpd

import (
	"cmp"
	"net/netip"
	"sync"
	"time"

	"bsmtpd/internal/limit"
	"bsmtpd/mail"
	"bsmtpd/server/smtpd/strict"
)

// logRejection logs a negative reply with the addresses involved, and records policy rejections in the history. It
// covers all commands, so that searching the log for an address finds every rejection.
func (s *session) logRejection(f *strict.Fault) {
	if s.rejectionLogged { // by failData
		s.rejectionLogged = false
		return
	}
	detail := ""
	if s.pendingRejection != nil {
		detail = s.pendingRejection.detail
		if s.pendingRejection.reason == reasonRecipients && detail == "" {
			// Log only the first per transaction. Their number is unbounded, and the client will retry them.
			if !s.tx.rcptLimitLogged {
				s.tx.rcptLimitLogged = true
				s.logLimited("rcpt", s.tx.env.From, mail.Address(s.conn.Path()), f.Reply, "")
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
		s.logLimited("auth", from, to, f.Reply, detail)
		return
	case verb == "DATA" || verb == "BDAT":
		s.logLimited("data", s.tx.env.From, s.onlyRecipient(), f.Reply, detail)
		return
	case !f.HangUp:
		if verb != "" {
			detail = cmp.Or(detail, "in reply to "+verb)
		}
		s.logLimited("command", s.tx.env.From, to, f.Reply, detail)
		return
	}
	s.logLimited(stage, from, to, f.Reply, detail)
	if s.pendingRejection != nil && s.pendingRejection.reason != reasonSyntax && s.pendingRejection.reason != reasonSequence {
		s.recordRejection(from, to, &rejection{Reply: f.Reply, detail: detail, cause: s.pendingRejection.cause})
		s.reportDenied(from, to, f.Reply, s.pendingRejection.reason)
	}
}

// connLogLimiter limits log lines for connections rejected before the greeting, which are cheap for a client to
// cause. Each minute it allows one line per network, for up to maxLoggedNetworks networks.
type connLogLimiter struct {
	mu          sync.Mutex // guards the fields below
	windowStart time.Time
	logged      map[netip.Prefix]bool
}

const maxLoggedNetworks = 100 // per minute

func (l *connLogLimiter) allow(client netip.Addr) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if now := time.Now(); now.Sub(l.windowStart) >= time.Minute {
		l.windowStart, l.logged = now, map[netip.Prefix]bool{}
	}
	k := limit.Network(client)
	if l.logged[k] || len(l.logged) >= maxLoggedNetworks {
		return false
	}
	l.logged[k] = true
	return true
}

// logLimited logs a rejection, up to max_errors plus max_rejected_recipients times since the last accepted message.
// Some rejections count toward neither limit, so a client could otherwise fill the disk.
func (s *session) logLimited(stage string, from, to mail.Address, r mail.Reply, detail string) {
	s.loggedRejections++
	switch limit := s.cfg.MaxErrors + s.cfg.MaxRejected; {
	case s.loggedRejections <= limit:
		s.srv.mailLog.Refused(s.clientName, stage, from, to, r, detail)
	case s.loggedRejections == limit+1:
		s.srv.log.Info("too many rejections on one connection; not logging more until a message is accepted", "client", s.clientName)
	}
}

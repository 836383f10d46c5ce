package imap

import (
	"strings"
	"time"

	"github.com/emersion/go-imap/v2"
)

// Times of IDLE.
const (
	idlePollInterval      = 30 * time.Second // without a hint
	idleKeepAliveInterval = 2 * time.Minute  // something is said, or routers at home forget the connection
)

// extensionHandler is what does a command of a customer that the library does not know, or not well. nil: it does.
func (s *session) extensionHandler() func() error {
	switch s.cmd.verb {
	case "IDLE":
		return s.idle
	case "GETQUOTA", "GETQUOTAROOT", "SETQUOTA":
		return s.quota
	case "ENABLE": // it would switch on what is not offered
		return func() error { s.writeLine("* ENABLED"); return nil }
	case "LOGIN", "AUTHENTICATE", "STARTTLS":
		return func() error { return bad("already logged in") }
	}
	return nil
}

// idle tells news as it comes, until the client says a line (RFC 2177).
func (s *session) idle() error {
	if s.cmd.args != "" {
		return bad("IDLE takes no arguments")
	}
	changed, stop := s.mailbox.Watch()
	defer stop()
	s.writeLine("+ idling")

	var line string
	var err error
	lineRead := make(chan struct{})
	s.concurrentRead = true
	go func() {
		defer close(lineRead)
		line, err = s.readCommandLine()
	}()
	if s.sendUpdatesUntil(lineRead, changed); s.closeErr != nil {
		s.close()
		s.conn.Close()
	}
	<-lineRead
	s.concurrentRead = false

	switch {
	case err != nil:
		s.handleReadError(err)
	case !strings.EqualFold(line, "DONE"):
		return bad("expected DONE")
	default:
		s.sendUpdates(true)
	}
	return nil
}

// sendUpdatesUntil returns when heard is closed, or the session is over.
func (s *session) sendUpdatesUntil(lineRead, changed <-chan struct{}) {
	poll, keepAlive := time.NewTicker(idlePollInterval), time.NewTicker(idleKeepAliveInterval)
	defer poll.Stop()
	defer keepAlive.Stop()
	for {
		if s.validate() == nil {
			s.sendUpdates(true)
		}
		if s.w.Flush(); s.closeErr != nil {
			return
		}
		select {
		case <-lineRead:
			return
		case <-changed:
		case <-poll.C:
		case <-keepAlive.C:
			s.writeLine("* OK still here")
		}
	}
}

// quota tells of the one root that all folders have, and the queue (RFC 9208).
func (s *session) quota() error {
	args := s.cmd.splitArgs()
	switch {
	case s.cmd.verb == "SETQUOTA":
		return no(imap.ResponseCodeNoPerm, "contact your provider to change the quota")
	case len(args) != 1:
		return bad("%s takes one argument", s.cmd.verb)
	case s.cmd.verb == "GETQUOTA" && args[0] != "":
		return no(imap.ResponseCodeNonExistent, `the only quota root is ""`)
	}
	used, limit, err := s.mailbox.Quota()
	if err != nil {
		return err
	}
	if s.cmd.verb == "GETQUOTAROOT" {
		s.writeLine(`* QUOTAROOT %s ""`, quote(args[0]))
	}
	s.writeLine(`* QUOTA "" (STORAGE %d %d)`, (used+1023)/1024, limit/1024)
	return nil
}

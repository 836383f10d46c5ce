package imap

import (
	"strings"
	"time"

	"github.com/emersion/go-imap/v2"
)

// Intervals used during IDLE.
const (
	idlePollInterval      = 30 * time.Second // checks for changes in case a notification was missed
	idleKeepAliveInterval = 2 * time.Minute  // keeps home routers from dropping the connection
)

// extensionHandler returns the handler for an authenticated command that go-imap does not support adequately. It
// returns nil if go-imap should handle the current command.
func (s *session) extensionHandler() func() error {
	switch s.cmd.verb {
	case "IDLE":
		return s.idle
	case "GETQUOTA", "GETQUOTAROOT", "SETQUOTA":
		return s.quota
	case "ENABLE": // go-imap would enable extensions that are not advertised
		return func() error { s.writeLine("* ENABLED"); return nil }
	case "LOGIN", "AUTHENTICATE", "STARTTLS":
		return func() error { return bad("already logged in") }
	}
	return nil
}

// idle implements IDLE (RFC 2177). It sends updates as they occur until the client sends a line.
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

// sendUpdatesUntil sends folder updates and keepalives until lineRead is closed or the session ends.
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

// quota implements the QUOTA commands (RFC 9208). One quota root covers all folders and the queue.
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

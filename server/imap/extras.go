package imap

import (
	"strings"
	"time"

	"github.com/emersion/go-imap/v2"
)

// Times of IDLE.
const (
	lookEvery  = 30 * time.Second // without a hint
	stillEvery = 2 * time.Minute  // something is said, or routers at home forget the connection
)

// extra is what does a command of a customer that the library does not know, or not well. nil: it does.
func (s *session) extra() func() error {
	switch s.now.verb {
	case "IDLE":
		return s.idle
	case "GETQUOTA", "GETQUOTAROOT", "SETQUOTA":
		return s.quota
	case "ENABLE": // it would switch on what is not offered
		return func() error { s.say("* ENABLED"); return nil }
	case "LOGIN", "AUTHENTICATE", "STARTTLS":
		return func() error { return bad("already logged in") }
	}
	return nil
}

// idle tells news as it comes, until the client says a line (RFC 2177).
func (s *session) idle() error {
	if s.now.args != "" {
		return bad("IDLE takes no arguments")
	}
	news, stop := s.box.Watch()
	defer stop()
	s.say("+ idling")

	var line string
	var err error
	heard := make(chan struct{})
	s.aside = true
	go func() {
		defer close(heard)
		line, err = s.commandLine()
	}()
	if s.tellUntil(heard, news); s.over != nil {
		s.close()
		s.conn.Close()
	}
	<-heard
	s.aside = false

	switch {
	case err != nil:
		s.lost(err)
	case !strings.EqualFold(line, "DONE"):
		return bad("expected DONE")
	default:
		s.update(true)
	}
	return nil
}

// tellUntil returns when heard is closed, or the session is over.
func (s *session) tellUntil(heard, news <-chan struct{}) {
	look, still := time.NewTicker(lookEvery), time.NewTicker(stillEvery)
	defer look.Stop()
	defer still.Stop()
	for {
		if s.valid() == nil {
			s.update(true)
		}
		if s.w.Flush(); s.over != nil {
			return
		}
		select {
		case <-heard:
			return
		case <-news:
		case <-look.C:
		case <-still.C:
			s.say("* OK still here")
		}
	}
}

// quota tells of the one root that all folders have, and the queue (RFC 9208).
func (s *session) quota() error {
	args := s.now.words()
	switch {
	case s.now.verb == "SETQUOTA":
		return no(imap.ResponseCodeNoPerm, "contact your provider to change the quota")
	case len(args) != 1:
		return bad("%s takes one argument", s.now.verb)
	case s.now.verb == "GETQUOTA" && args[0] != "":
		return no(imap.ResponseCodeNonExistent, `the only quota root is ""`)
	}
	used, most, err := s.box.Room()
	if err != nil {
		return err
	}
	if s.now.verb == "GETQUOTAROOT" {
		s.say(`* QUOTAROOT %s ""`, quote(args[0]))
	}
	s.say(`* QUOTA "" (STORAGE %d %d)`, (used+1023)/1024, most/1024)
	return nil
}

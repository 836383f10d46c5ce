package pop3_test

import (
	"strings"
	"testing"

	"bsmtpd/server/mailbox"
	"bsmtpd/spool/body"
	"bsmtpd/test/mailboxtest"
	"bsmtpd/test/remotetest"
)

func TestRemoteMailIsKeptIfItCannotBeRetrieved(t *testing.T) {
	store := &remotetest.Store{}
	withServer(t, mailboxtest.Options{Deps: func(d *mailbox.Deps) { d.Spool.Remote = store }}, func(s *testServer) {
		large := message("large") + strings.Repeat("a line of text\r\n", body.ChunkBytes/10)
		s.Enqueue(mailboxQueue, large, "a@jansen.example")
		store.Upload(s.t, s.Node, s.Node.Spool())
		s.Enqueue(mailboxQueue, message("local"), "b@jansen.example")

		store.Stop()
		c := s.login()
		c.cmd("STAT", "+OK 2 ")
		c.cmdMultiline("LIST")
		c.cmdMultiline("UIDL")
		if reads, _ := store.Reads(); reads > 0 {
			s.t.Errorf("the listing read %d chunks", reads)
		}
		const failure = "-ERR [SYS/TEMP] cannot read the message from the object store"
		c.cmd("TOP 1 0", failure)
		store.Intercept(func(c body.ChunkID) error { return []error{nil, remotetest.ErrDown}[min(c.N, 1)] })
		c.cmd("RETR 1", failure)
		c.cmd("DELE 1", "-ERR")
		c.cmdMultiline("RETR 2")
		c.cmd("DELE 2", "+OK")
		c.cmd("QUIT", "+OK")
		s.wantQueued(mailboxQueue, "[a@jansen.example]")

		store.Intercept(nil)
		if got := s.login().cmdMultiline("RETR 1"); !strings.HasSuffix(got, large) {
			s.t.Errorf("got %d bytes of %d", len(got), len(large))
		}
	})
}

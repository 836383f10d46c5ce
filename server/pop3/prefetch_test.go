package pop3_test

import (
	"sync/atomic"
	"testing"

	"bsmtpd/server/mailbox"
	"bsmtpd/spool"
	"bsmtpd/spool/body"
	"bsmtpd/test/mailboxtest"
)

// prefetchCounter counts the bodies that are announced to the object store's cache.
type prefetchCounter struct {
	body.Remote
	bodies atomic.Int64
}

func (p *prefetchCounter) Prefetch(ids []body.ID) { p.bodies.Add(int64(len(ids))) }

func TestLoginPrefetchesTheQueueAndADownloadTheMailbox(t *testing.T) {
	counter := &prefetchCounter{}
	withServer(t, mailboxtest.Options{Deps: func(d *mailbox.Deps) { counter.Remote, d.Spool.Remote = d.Spool.Remote, counter }}, func(s *testServer) {
		for range 3 {
			s.Enqueue(spool.MailboxQueue("jansen"), message("stored"), "info@jansen.example")
		}
		s.Enqueue(accountQueue, message("queued"), "info@jansen.example")
		c := s.login()
		c.cmdMultiline("UIDL")
		if n := counter.bodies.Swap(0); n != 1 {
			t.Errorf("the login prefetched %d bodies, want 1", n)
		}
		c.cmdMultiline("RETR 1")
		if n := counter.bodies.Load(); n < 4 {
			t.Errorf("the first download prefetched %d bodies, want all 4", n)
		}
		c.cmd("QUIT", "+OK")
	})
}

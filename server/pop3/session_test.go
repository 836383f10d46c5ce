package pop3_test

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/internal/command"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/server/mailbox"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/test/mailboxtest"
)

func TestPerRecipientCopiesAreDeletedAtQuit(t *testing.T) {
	withServer(t, mailboxtest.Options{}, func(s *testServer) {
		s.Enqueue(accountQueue, message("two"), "anna@jansen.example", "bob@jansen.example", "anna@jansen.example")
		s.Enqueue(mailboxQueue, message("own"), "jansen@example.net")
		c := s.login()
		s.Enqueue(mailboxQueue, message("late"), "jansen@example.net")
		c.cmd("STAT", "+OK 3 ")
		before := strings.Fields(c.cmdMultiline("UIDL"))
		for i, to := range []string{"anna@jansen.example", "bob@jansen.example", "jansen@example.net"} {
			msg := c.cmdMultiline(fmt.Sprint("RETR ", i+1))
			if !strings.HasPrefix(msg, "Return-Path: <sender@example.com>\r\nDelivered-To: "+to+"\r\n") || strings.Count(msg, "@") != 4 {
				t.Errorf("copy %d is %q", i+1, msg)
			}
			c.cmd(fmt.Sprint("LIST ", i+1), fmt.Sprintf("+OK %d %d\r", i+1, len(msg)))
		}
		c.cmd("DELE 2", "+OK")
		c.cmd("RSET", "+OK 3 ")
		c.cmd("DELE 1", "+OK")
		c.cmd("DELE 3", "+OK")
		c.cmd("RETR 1", "-ERR")
		c.cmd("STAT", "+OK 1 ")
		s.wantQueued(accountQueue, "[anna@jansen.example bob@jansen.example]")
		c.cmd("QUIT", "+OK")
		s.wantQueued(accountQueue, "[bob@jansen.example]")
		s.wantQueued(mailboxQueue, "[jansen@example.net]")

		c = s.login()
		after := strings.Fields(c.cmdMultiline("UIDL"))
		if before[1] == before[3] || len(after) != 4 || after[1] != before[3] || strings.Contains(fmt.Sprint(before), after[3]) {
			t.Errorf("identifiers were %v, and are %v", before, after)
		}
		io.WriteString(c, "DELE 1\r\nDELE 2\r\nQUIT\r\n")
		c.expect("+OK")
		c.expect("+OK")
		c.expect("+OK 2 messages deleted")
		if use, err := s.Node.Quota().Usage("jansen"); err != nil || use.Bytes != 0 || use.Messages != 0 {
			t.Errorf("usage after QUIT = %+v, %v; want zero", use, err)
		}
	})
}

func TestAbortedSessionDeletesNothing(t *testing.T) {
	for name, end := range map[string]func(*testServer, *client){
		"hangs up":        func(_ *testServer, c *client) { c.Close() },
		"amid QUIT":       func(_ *testServer, c *client) { io.WriteString(c, "QUIT"); c.Close() },
		"is silent":       func(_ *testServer, c *client) { c.expectClosed() },
		"the node stops":  func(s *testServer, c *client) { s.stop(); c.expectClosed() },
		"has a long line": func(_ *testServer, c *client) { c.cmd(strings.Repeat("x", 5000), "-ERR line exceeds") },
		"has a new secret": func(s *testServer, c *client) {
			time.Sleep(time.Second)
			s.SetPassword("jansen", "other")
			c.cmd("STAT", "-ERR [AUTH]")
		},
		"quits with a revoked password": func(s *testServer, c *client) {
			time.Sleep(time.Millisecond)
			s.SetPassword("jansen", "other")
			c.cmd("QUIT", "-ERR [AUTH]")
		},
		"idles with a revoked password": func(s *testServer, _ *client) {
			time.Sleep(time.Second)
			s.SetPassword("jansen", "other")
			time.Sleep(5 * time.Second)
		},
		"is closed": func(s *testServer, c *client) {
			time.Sleep(time.Second)
			s.PutAccount(directory.Account{Login: "jansen", Inactive: "unpaid"})
			c.cmd("STAT", "-ERR [AUTH]")
		},
		"only ever says hi": func(_ *testServer, c *client) { noopUntilClosed(c) },
	} {
		t.Run(name, func(t *testing.T) {
			withServer(t, mailboxtest.Options{}, func(s *testServer) {
				s.Enqueue(accountQueue, message("one"), "anna@jansen.example")
				c := s.login()
				c.cmd("DELE 1", "+OK")
				end(s, c)
				time.Sleep(time.Second)
				s.wantQueued(accountQueue, "[anna@jansen.example]")
				if res := s.startPush(); res.Denial != spool.Granted {
					t.Errorf("the push still waits: %+v", res)
				}
			})
		})
	}
}

func noopUntilClosed(c *client) {
	for range 5 {
		time.Sleep(5 * time.Minute)
		c.cmd("NOOP", "+OK")
	}
	start := time.Now()
	if c.expectClosed(); time.Since(start) > 6*time.Minute {
		c.server.t.Errorf("the client could idle for another %s", time.Since(start))
	}
}

func TestPushWaitsForLeaseRelease(t *testing.T) {
	withServer(t, mailboxtest.Options{}, func(s *testServer) {
		s.Enqueue(accountQueue, message("one"), "anna@jansen.example")
		c := s.login()
		for range 4 {
			if res := s.startPush(); res.Denial != spool.Held {
				t.Fatalf("a push beside the client: %+v", res)
			}
			time.Sleep(folders.LeaseTTL + time.Second)
		}
		s.startPush()
		c.cmd("QUIT", "+OK")
		if due, err := s.Node.Spool().Due(s.Node.Now(), 10); err != nil || len(due) != 1 {
			t.Errorf("due are %v, %v", due, err)
		}
	})
}

func TestMailboxOnlyLeaseDoesNotBlockPush(t *testing.T) {
	withServer(t, mailboxtest.Options{}, func(s *testServer) {
		c := s.login()
		s.Enqueue(accountQueue, message("one"), "anna@jansen.example")
		if res := s.startPush(); res.Denial != spool.Granted {
			t.Errorf("the push waits: %+v", res)
		}
		c.cmd("STAT", "+OK 0 0")
	})
}

func TestTheClientWaitsForThePushOrDoesWithoutTheQueue(t *testing.T) {
	withServer(t, mailboxtest.Options{}, func(s *testServer) {
		first := s.Enqueue(accountQueue, message("one"), "anna@jansen.example")
		s.Enqueue(accountQueue, message("two"), "anna@jansen.example")
		s.Enqueue(mailboxQueue, message("own"), "jansen@example.net")
		push := s.startPush()
		c := s.login()
		if c.cmd("STAT", "+OK 1 "); !strings.Contains(c.cmdMultiline("RETR 1"), "own") {
			t.Error("the client can retrieve mail that is being pushed")
		}
		c.cmd("QUIT", "+OK")

		time.AfterFunc(2*time.Second, func() { s.finishPush(push, "anna@jansen.example", first) })
		c = s.login()
		if c.cmd("STAT", "+OK 2 "); !strings.Contains(c.cmdMultiline("RETR 1"), "two") {
			t.Error("the client cannot retrieve the mail left by the push")
		}
	})
}

func TestASecondClientWaitsUntilTheFirstHasBeenSilentForAMinute(t *testing.T) {
	withServer(t, mailboxtest.Options{}, func(s *testServer) {
		s.Enqueue(accountQueue, message("one"), "anna@jansen.example")
		first := s.login()
		time.Sleep(50 * time.Second)
		second := s.connect()
		second.cmd("USER jansen", "+OK")
		second.cmd("PASS "+mailboxtest.Password, "-ERR [IN-USE]")
		time.Sleep(11 * time.Second)
		second.cmd("USER jansen", "+OK")
		second.cmd("PASS "+mailboxtest.Password, "+OK 1 ")
		first.cmd("RETR 1", "-ERR [IN-USE]")
		first.expectClosed()
		if synctest.Wait(); s.startPush().Denial != spool.Held {
			t.Error("closing the first session released the second session's lease")
		}
	})
}

func TestLostLeaseClosesIdleConnection(t *testing.T) {
	withServer(t, mailboxtest.Options{}, func(s *testServer) {
		s.Enqueue(accountQueue, message("one"), "anna@jansen.example")
		first := s.login()
		time.Sleep(65 * time.Second)
		s.login()
		start := time.Now()
		if first.expectClosed(); time.Since(start) > folders.LeaseTTL {
			t.Errorf("the connection stayed open for another %s", time.Since(start))
		}
	})
}

func TestStaleLeaseFromBeforeRestartIsReplaced(t *testing.T) {
	withServer(t, mailboxtest.Options{}, func(s *testServer) {
		if _, err := command.Propose(s.t.Context(), s.Node, folders.AcquireLease{Login: "jansen", Node: "node1"}); err != nil {
			t.Fatal(err)
		}
		s.login()
	})
}

// partitionedStore simulates a network partition: lease renewals and releases fail while down is set.
type partitionedStore struct {
	mailbox.Store
	down *atomic.Bool
}

// ProposeCommand implements command.Proposer.
func (s partitionedStore) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case folders.RenewLease:
		return s.RenewLease(ctx, cmd)
	}
	return s.Store.ProposeCommand(ctx, req)
}

func (s partitionedStore) RenewLease(ctx context.Context, c folders.RenewLease) (folders.LeaseResult, error) {
	if s.down.Load() {
		return folders.LeaseResult{}, mail.Fail(mail.Unavailable, "node2 does not answer")
	}
	return command.Propose(ctx, s.Store, c)
}

func (s partitionedStore) ReleaseLease(ctx context.Context, c folders.ReleaseLease) (int, error) {
	if s.down.Load() {
		return 0, mail.Fail(mail.Unavailable, "node2 does not answer")
	}
	return s.Store.ReleaseLease(ctx, c)
}

func TestANodeThatIsCutOffHandsOutNothingThatMayBePushedAndPromisesNoDeletion(t *testing.T) {
	var partitioned atomic.Bool
	withServer(t, mailboxtest.Options{Deps: func(d *mailbox.Deps) { d.Store = partitionedStore{d.Store, &partitioned} }}, func(s *testServer) {
		s.Enqueue(accountQueue, message("one"), "anna@jansen.example")
		c := s.login()
		partitioned.Store(true)
		time.Sleep(folders.LeaseTTL)
		if response := c.cmd("RETR 1", "-ERR [SYS/TEMP]"); strings.Contains(response, "node2") {
			t.Errorf("the reply reveals a node name: %q", response)
		}
		partitioned.Store(false)
		c.cmdMultiline("RETR 1") // the expired lease was not taken over
		c.cmd("DELE 1", "+OK")
		partitioned.Store(true)
		c.cmd("QUIT", "-ERR [SYS/TEMP]")
		s.wantQueued(accountQueue, "[anna@jansen.example]")

		partitioned.Store(false)
		c = s.login()
		partitioned.Store(true)
		time.Sleep(folders.LeaseTTL + time.Second/2) // between two renewal attempts, either of which would close the connection
		s.finishPush(s.startPush(), "")
		partitioned.Store(false)
		c.cmd("RETR 1", "-ERR [IN-USE]")
		c.expectClosed()
	})
}

func TestWhatIsFiledOrHeldIsNotHandedOutAndWhatWasRemovedIsSaidToBeGone(t *testing.T) {
	withServer(t, mailboxtest.Options{}, func(s *testServer) {
		ctx := s.t.Context()
		s.Enqueue(mailboxQueue, message("filed"), "jansen@example.net")
		held, removed := s.Enqueue(accountQueue, message("held"), "anna@jansen.example"), s.Enqueue(accountQueue, message("removed"), "anna@jansen.example")
		sess, _ := s.Service.NewSession("jansen", "test")
		b, err := sess.OpenMailbox(ctx)
		if err != nil {
			t.Fatal(err)
		}
		archive, _ := b.FolderByName("Archive")
		if _, err := b.Move(ctx, folders.Ref{ID: folders.Inbox}, []folders.UID{1}, archive.Ref()); err != nil {
			t.Fatal(err)
		}
		own := "Delivered-To: me@example.org\n\nas I have stored it\n"
		if _, err := b.Append(ctx, folders.Inbox, strings.NewReader(own), int64(len(own)), 0, folders.FlagSet{}); err != nil {
			t.Fatal(err)
		}
		s.Node.Act(ctx, spool.Act{Action: spool.ActHold, Items: []spool.Item{{Queue: accountQueue, ID: held}}})
		c := s.login()
		c.cmd("STAT", "+OK 2 ")
		s.Node.Act(ctx, spool.Act{Action: spool.ActRemove, Items: []spool.Item{{Queue: accountQueue, ID: removed}}})
		c.cmd("RETR 1", "-ERR the message no longer exists")
		if got := c.cmdMultiline("RETR 2"); got != strings.ReplaceAll(own, "\n", "\r\n") {
			t.Errorf("RETR 2 = %q", got)
		}
	})
}

func TestEnvelopeHeadersAndBodyAreSanitized(t *testing.T) {
	withServer(t, mailboxtest.Options{}, func(s *testServer) {
		long := "X-Long: " + strings.Repeat("x", 1016) + "Delivered-To: stays\r\n"
		body := ".\r\n..\r\nzero \x00\r\nDelivered-To: stays\r\n" + strings.Repeat(".line\r\n", 80_000)
		s.Enqueue(accountQueue, "delivered-to : boss@jansen.example\r\nX-Envelope-To:\r\n boss@jansen.example\r\n"+long+"Return-Path: <a@example.com>\r\n\r\n"+body, "anna@jansen.example")
		c := s.login()
		msg := c.cmdMultiline("RETR 1")
		header := "Return-Path: <sender@example.com>\r\nDelivered-To: anna@jansen.example\r\nX-Original-To: anna@jansen.example\r\nX-Envelope-To: anna@jansen.example\r\n" +
			"Old-Deliv-To : boss@jansen.example\r\nOld-X-Envl-To:\r\n boss@jansen.example\r\n" + long + "Old-RetPath: <a@example.com>\r\n\r\n"
		if msg != header+strings.Replace(body, "\x00", "\x80", 1) {
			t.Errorf("the text begins %q", msg[:1500])
		}
		c.cmd("STAT", fmt.Sprintf("+OK 1 %d\r", len(msg)))
		if top := c.cmdMultiline("TOP 1 0"); top != header {
			t.Errorf("the header is %q", top)
		}
		if top := c.cmdMultiline("TOP 1 2"); top != header+".\r\n..\r\n" {
			t.Errorf("two lines are %q", top)
		}
	})
}

// missingChunkReader is a state reader in which part of each large message body is missing.
type missingChunkReader struct{ kv.Reader }

func (r missingChunkReader) Get(key []byte) ([]byte, error) {
	if strings.HasPrefix(string(key), "b/") && key[len(key)-1] == 1 { // the second chunk of each body
		return nil, nil
	}
	return r.Reader.Get(key)
}

func TestTruncatedMessageNeverAppearsComplete(t *testing.T) {
	withServer(t, mailboxtest.Options{Deps: func(d *mailbox.Deps) { d.Spool.R = missingChunkReader{d.Spool.R} }}, func(s *testServer) {
		s.Enqueue(accountQueue, message("large")+strings.Repeat("line\r\n", 60_000), "anna@jansen.example")
		c := s.login()
		io.WriteString(c, "RETR 1\r\nDELE 1\r\nQUIT\r\n")
		if rest, _ := io.ReadAll(c.r); strings.Contains(string(rest), "\r\n.\r\n") {
			t.Errorf("it ends %q", rest[len(rest)-100:])
		}
		s.wantQueued(accountQueue, "[anna@jansen.example]")
	})
}

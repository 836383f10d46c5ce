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

func TestEachRecipientHasACopyOfHisOwnWhichLeavesAtQuit(t *testing.T) {
	story(t, mailboxtest.Options{}, func(o *office) {
		o.Mail(queue, letter("two"), "anna@jansen.example", "bob@jansen.example", "anna@jansen.example")
		o.Mail(box, letter("own"), "jansen@example.net")
		c := o.enter()
		o.Mail(box, letter("late"), "jansen@example.net")
		c.say("STAT", "+OK 3 ")
		before := strings.Fields(c.many("UIDL"))
		for i, to := range []string{"anna@jansen.example", "bob@jansen.example", "jansen@example.net"} {
			text := c.many(fmt.Sprint("RETR ", i+1))
			if !strings.HasPrefix(text, "Return-Path: <sender@example.com>\r\nDelivered-To: "+to+"\r\n") || strings.Count(text, "@") != 4 {
				t.Errorf("copy %d is %q", i+1, text)
			}
			c.say(fmt.Sprint("LIST ", i+1), fmt.Sprintf("+OK %d %d\r", i+1, len(text)))
		}
		c.say("DELE 2", "+OK")
		c.say("RSET", "+OK 3 ")
		c.say("DELE 1", "+OK")
		c.say("DELE 3", "+OK")
		c.say("RETR 1", "-ERR")
		c.say("STAT", "+OK 1 ")
		o.wantHolds(queue, "[anna@jansen.example bob@jansen.example]")
		c.say("QUIT", "+OK")
		o.wantHolds(queue, "[bob@jansen.example]")
		o.wantHolds(box, "[jansen@example.net]")

		c = o.enter()
		after := strings.Fields(c.many("UIDL"))
		if before[1] == before[3] || len(after) != 4 || after[1] != before[3] || strings.Contains(fmt.Sprint(before), after[3]) {
			t.Errorf("identifiers were %v, and are %v", before, after)
		}
		io.WriteString(c, "DELE 1\r\nDELE 2\r\nQUIT\r\n")
		c.hear("+OK")
		c.hear("+OK")
		c.hear("+OK 2 messages deleted")
		if use, err := o.Node.Quota().Usage("jansen"); err != nil || use.Bytes != 0 || use.Messages != 0 {
			t.Errorf("he still holds %+v, %v", use, err)
		}
	})
}

func TestWhoVanishesOrFallsSilentHasDeletedNothing(t *testing.T) {
	for name, end := range map[string]func(*office, *client){
		"hangs up":        func(_ *office, c *client) { c.Close() },
		"amid QUIT":       func(_ *office, c *client) { io.WriteString(c, "QUIT"); c.Close() },
		"is silent":       func(_ *office, c *client) { c.ended() },
		"the node stops":  func(o *office, c *client) { o.stop(); c.ended() },
		"has a long line": func(_ *office, c *client) { c.say(strings.Repeat("x", 5000), "-ERR line exceeds") },
		"has a new secret": func(o *office, c *client) {
			time.Sleep(time.Second)
			o.SetPassword("jansen", "other")
			c.say("STAT", "-ERR [AUTH]")
		},
		"quits with a revoked password": func(o *office, c *client) {
			time.Sleep(time.Millisecond)
			o.SetPassword("jansen", "other")
			c.say("QUIT", "-ERR [AUTH]")
		},
		"idles with a revoked password": func(o *office, _ *client) {
			time.Sleep(time.Second)
			o.SetPassword("jansen", "other")
			time.Sleep(5 * time.Second)
		},
		"is closed": func(o *office, c *client) {
			time.Sleep(time.Second)
			o.Account(directory.Account{Login: "jansen", Inactive: "unpaid"})
			c.say("STAT", "-ERR [AUTH]")
		},
		"only ever says hi": func(_ *office, c *client) { loiter(c) },
	} {
		t.Run(name, func(t *testing.T) {
			story(t, mailboxtest.Options{}, func(o *office) {
				o.Mail(queue, letter("one"), "anna@jansen.example")
				c := o.enter()
				c.say("DELE 1", "+OK")
				end(o, c)
				time.Sleep(time.Second)
				o.wantHolds(queue, "[anna@jansen.example]")
				if res := o.push(); res.Denial != spool.Granted {
					t.Errorf("the push still waits: %+v", res)
				}
			})
		})
	}
}

func loiter(c *client) {
	for range 5 {
		time.Sleep(5 * time.Minute)
		c.say("NOOP", "+OK")
	}
	began := time.Now()
	if c.ended(); time.Since(began) > 6*time.Minute {
		c.o.t.Errorf("he was let loiter for %s more", time.Since(began))
	}
}

func TestThePushWaitsForTheClientAndBeginsWhenHeHasGone(t *testing.T) {
	story(t, mailboxtest.Options{}, func(o *office) {
		o.Mail(queue, letter("one"), "anna@jansen.example")
		c := o.enter()
		for range 4 {
			if res := o.push(); res.Denial != spool.Held {
				t.Fatalf("a push beside the client: %+v", res)
			}
			time.Sleep(folders.LeaseTTL + time.Second)
		}
		o.push()
		c.say("QUIT", "+OK")
		if due, err := o.Node.Spool().Due(o.Node.Now(), 10); err != nil || len(due) != 1 {
			t.Errorf("due are %v, %v", due, err)
		}
	})
}

func TestWhoReadsHisMailboxHoldsUpNoNewMailForHisServer(t *testing.T) {
	story(t, mailboxtest.Options{}, func(o *office) {
		c := o.enter()
		o.Mail(queue, letter("one"), "anna@jansen.example")
		if res := o.push(); res.Denial != spool.Granted {
			t.Errorf("the push waits: %+v", res)
		}
		c.say("STAT", "+OK 0 0")
	})
}

func TestTheClientWaitsForThePushOrDoesWithoutTheQueue(t *testing.T) {
	story(t, mailboxtest.Options{}, func(o *office) {
		first := o.Mail(queue, letter("one"), "anna@jansen.example")
		o.Mail(queue, letter("two"), "anna@jansen.example")
		o.Mail(box, letter("own"), "jansen@example.net")
		push := o.push()
		c := o.enter()
		if c.say("STAT", "+OK 1 "); !strings.Contains(c.many("RETR 1"), "own") {
			t.Error("he has mail that is being pushed")
		}
		c.say("QUIT", "+OK")

		time.AfterFunc(2*time.Second, func() { o.finish(push, "anna@jansen.example", first) })
		c = o.enter()
		if c.say("STAT", "+OK 2 "); !strings.Contains(c.many("RETR 1"), "two") {
			t.Error("he has not what the push has left")
		}
	})
}

func TestASecondClientWaitsUntilTheFirstHasBeenSilentForAMinute(t *testing.T) {
	story(t, mailboxtest.Options{}, func(o *office) {
		o.Mail(queue, letter("one"), "anna@jansen.example")
		first := o.enter()
		time.Sleep(50 * time.Second)
		second := o.call()
		second.say("USER jansen", "+OK")
		second.say("PASS "+mailboxtest.Password, "-ERR [IN-USE]")
		time.Sleep(11 * time.Second)
		second.say("USER jansen", "+OK")
		second.say("PASS "+mailboxtest.Password, "+OK 1 ")
		first.say("RETR 1", "-ERR [IN-USE]")
		first.ended()
		if synctest.Wait(); o.push().Denial != spool.Held {
			t.Error("the end of the first has ended the loan of the second")
		}
	})
}

func TestASilentClientWhoseMailAnotherHasIsHungUpOn(t *testing.T) {
	story(t, mailboxtest.Options{}, func(o *office) {
		o.Mail(queue, letter("one"), "anna@jansen.example")
		first := o.enter()
		time.Sleep(65 * time.Second)
		o.enter()
		began := time.Now()
		if first.ended(); time.Since(began) > folders.LeaseTTL {
			t.Errorf("his connection has lasted %s more", time.Since(began))
		}
	})
}

func TestALoanOfThisNodeFromBeforeItsRestartLocksNobodyOut(t *testing.T) {
	story(t, mailboxtest.Options{}, func(o *office) {
		if _, err := command.Propose(o.t.Context(), o.Node, folders.AcquireLease{Login: "jansen", Node: "node1"}); err != nil {
			t.Fatal(err)
		}
		o.enter()
	})
}

// cutOff is a node that may have lost the others.
type cutOff struct {
	mailbox.Store
	is *atomic.Bool
}

// ProposeCommand implements command.Proposer.
func (k cutOff) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case folders.RenewLease:
		return k.RenewLoan(ctx, cmd)
	}
	return k.Store.ProposeCommand(ctx, req)
}

func (k cutOff) RenewLoan(ctx context.Context, c folders.RenewLease) (folders.LeaseResult, error) {
	if k.is.Load() {
		return folders.LeaseResult{}, mail.Fail(mail.Unavailable, "node2 does not answer")
	}
	return command.Propose(ctx, k.Store, c)
}

func (k cutOff) ReleaseLease(ctx context.Context, c folders.ReleaseLease) (int, error) {
	if k.is.Load() {
		return 0, mail.Fail(mail.Unavailable, "node2 does not answer")
	}
	return k.Store.ReleaseLease(ctx, c)
}

func TestANodeThatIsCutOffHandsOutNothingThatMayBePushedAndPromisesNoDeletion(t *testing.T) {
	var cut atomic.Bool
	story(t, mailboxtest.Options{Deps: func(d *mailbox.Deps) { d.Store = cutOff{d.Store, &cut} }}, func(o *office) {
		o.Mail(queue, letter("one"), "anna@jansen.example")
		c := o.enter()
		cut.Store(true)
		time.Sleep(folders.LeaseTTL)
		if said := c.say("RETR 1", "-ERR [SYS/TEMP]"); strings.Contains(said, "node2") {
			t.Errorf("he hears %q", said)
		}
		cut.Store(false)
		c.many("RETR 1") // nobody has had it meanwhile
		c.say("DELE 1", "+OK")
		cut.Store(true)
		c.say("QUIT", "-ERR [SYS/TEMP]")
		o.wantHolds(queue, "[anna@jansen.example]")

		cut.Store(false)
		c = o.enter()
		cut.Store(true)
		time.Sleep(folders.LeaseTTL + time.Second/2) // between two tries to renew it, each of which would end the connection
		o.finish(o.push(), "")
		cut.Store(false)
		c.say("RETR 1", "-ERR [IN-USE]")
		c.ended()
	})
}

func TestWhatIsFiledOrHeldIsNotHandedOutAndWhatWasRemovedIsSaidToBeGone(t *testing.T) {
	story(t, mailboxtest.Options{}, func(o *office) {
		ctx := o.t.Context()
		o.Mail(box, letter("filed"), "jansen@example.net")
		held, removed := o.Mail(queue, letter("held"), "anna@jansen.example"), o.Mail(queue, letter("removed"), "anna@jansen.example")
		v, _ := o.Desk.NewSession("jansen", "test")
		b, err := v.OpenMailbox(ctx)
		if err != nil {
			t.Fatal(err)
		}
		archive, _ := b.FolderByName("Archive")
		if _, err := b.Move(ctx, folders.Inbox, []folders.UID{1}, archive.ID); err != nil {
			t.Fatal(err)
		}
		own := "Delivered-To: me@example.org\n\nas I have stored it\n"
		if _, err := b.Append(ctx, folders.Inbox, strings.NewReader(own), int64(len(own)), 0, folders.FlagSet{}); err != nil {
			t.Fatal(err)
		}
		o.Node.Act(ctx, spool.Act{Action: spool.ActHold, Items: []spool.Item{{Queue: queue, ID: held}}})
		c := o.enter()
		c.say("STAT", "+OK 2 ")
		o.Node.Act(ctx, spool.Act{Action: spool.ActRemove, Items: []spool.Item{{Queue: queue, ID: removed}}})
		c.say("RETR 1", "-ERR the message no longer exists")
		if got := c.many("RETR 2"); got != strings.ReplaceAll(own, "\n", "\r\n") {
			t.Errorf("what he has stored is %q", got)
		}
	})
}

func TestNoSenderSteersTheSortingAndNoTextTripsAClient(t *testing.T) {
	story(t, mailboxtest.Options{}, func(o *office) {
		long := "X-Long: " + strings.Repeat("x", 1016) + "Delivered-To: stays\r\n"
		body := ".\r\n..\r\nzero \x00\r\nDelivered-To: stays\r\n" + strings.Repeat(".line\r\n", 80_000)
		o.Mail(queue, "delivered-to : boss@jansen.example\r\nX-Envelope-To:\r\n boss@jansen.example\r\n"+long+"Return-Path: <a@example.com>\r\n\r\n"+body, "anna@jansen.example")
		c := o.enter()
		text := c.many("RETR 1")
		header := "Return-Path: <sender@example.com>\r\nDelivered-To: anna@jansen.example\r\nX-Original-To: anna@jansen.example\r\nX-Envelope-To: anna@jansen.example\r\n" +
			"Old-Deliv-To : boss@jansen.example\r\nOld-X-Envl-To:\r\n boss@jansen.example\r\n" + long + "Old-RetPath: <a@example.com>\r\n\r\n"
		if text != header+strings.Replace(body, "\x00", "\x80", 1) {
			t.Errorf("the text begins %q", text[:1500])
		}
		c.say("STAT", fmt.Sprintf("+OK 1 %d\r", len(text)))
		if top := c.many("TOP 1 0"); top != header {
			t.Errorf("the header is %q", top)
		}
		if top := c.many("TOP 1 2"); top != header+".\r\n..\r\n" {
			t.Errorf("two lines are %q", top)
		}
	})
}

// textless are rows whose texts cannot be read.
type textless struct{ kv.Reader }

func (r textless) Get(key []byte) ([]byte, error) {
	if strings.HasPrefix(string(key), "b/") && key[len(key)-1] == 1 { // the second piece of each
		return nil, nil
	}
	return r.Reader.Get(key)
}

func TestATextThatBreaksOffNeverLooksWhole(t *testing.T) {
	story(t, mailboxtest.Options{Deps: func(d *mailbox.Deps) { d.Spool.R = textless{d.Spool.R} }}, func(o *office) {
		o.Mail(queue, letter("large")+strings.Repeat("line\r\n", 60_000), "anna@jansen.example")
		c := o.enter()
		io.WriteString(c, "RETR 1\r\nDELE 1\r\nQUIT\r\n")
		if rest, _ := io.ReadAll(c.r); strings.Contains(string(rest), "\r\n.\r\n") {
			t.Errorf("it ends %q", rest[len(rest)-100:])
		}
		o.wantHolds(queue, "[anna@jansen.example]")
	})
}

package pop3_test

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/server/mailbox"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
	"bsmtpd/test/mailboxtest"
	"bsmtpd/test/tier"
)

// leaderlessStore fails lease renewals while down is set.
type leaderlessStore struct {
	mailbox.Store
	down atomic.Bool
}

// ProposeCommand implements command.Proposer.
func (store *leaderlessStore) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case folders.RenewLease:
		return store.RenewLease(ctx, cmd)
	}
	return store.Store.ProposeCommand(ctx, req)
}

func (store *leaderlessStore) RenewLease(ctx context.Context, c folders.RenewLease) (folders.LeaseResult, error) {
	if store.down.Load() {
		return folders.LeaseResult{}, mail.Fail(mail.Unavailable, "there is no leader")
	}
	return command.Propose(ctx, store.Store, c)
}

func TestWhatCouldNotBeSentIsNotDeletedByCommandsSentAhead(t *testing.T) {
	store := &leaderlessStore{}
	withServer(t, mailboxtest.Options{Deps: func(d *mailbox.Deps) { store.Store, d.Store = d.Store, store }}, func(s *testServer) {
		s.Enqueue(accountQueue, message("one"), "anna@jansen.example", "bob@jansen.example")
		c := s.login()
		store.down.Store(true)
		time.Sleep(25 * time.Second)
		io.WriteString(c, "RETR 1\r\nDELE 1\r\nRETR 2\r\n")
		c.expect("-ERR [SYS/TEMP]")
		c.expect("-ERR message 1 not deleted because it could not be retrieved")
		c.expect("-ERR [SYS/TEMP]")
		store.down.Store(false)
		c.cmdMultiline("RETR 2")
		c.cmd("DELE 2", "+OK")
		c.cmd("QUIT", "+OK")
		s.wantQueued(accountQueue, "[anna@jansen.example]")
	})
}

func TestSmallMessagesForManyDoNotMakeAListWithoutEnd(t *testing.T) {
	tier.LongUnderRace(t)
	withServer(t, mailboxtest.Options{}, func(s *testServer) {
		var to []mail.Address
		for i := range spool.MaxRecipients {
			to = append(to, mail.Address(fmt.Sprint(i, "@a.example")))
		}
		for range 251 {
			s.Enqueue(mailboxQueue, message("spam"), to...)
		}
		s.Enqueue(accountQueue, message("one"), "anna@jansen.example")
		s.login().cmd("STAT", "+OK 250001 ")
	})
}

func TestQuotaLimitsMessageCount(t *testing.T) {
	withServer(t, mailboxtest.Options{}, func(s *testServer) {
		s.PutAccount(directory.Account{Login: "jansen", Quota: 1 << 20})
		ctx := context.Background()
		sess, err := s.Service.NewSession("jansen", "test")
		if err != nil {
			s.t.Fatal(err)
		}
		b, err := sess.OpenMailbox(ctx)
		if err != nil {
			s.t.Fatal(err)
		}
		appendOne := func() error {
			_, err := b.Append(ctx, folders.Inbox, strings.NewReader("x"), 1, 0, folders.FlagSet{})
			return err
		}
		copyAll := func() error {
			uids, _ := b.UIDs(&folders.Folder{ID: folders.Inbox, UIDNext: folders.MaxUID})
			_, err := b.Copy(ctx, folders.Ref{ID: folders.Inbox}, uids, folders.Ref{ID: folders.Inbox})
			return err
		}
		err = appendOne()
		for i := 0; i < 10 && err == nil; i++ {
			err = copyAll()
		}
		if err != nil {
			s.t.Fatal(err)
		}
		if mail.KindOf(appendOne()) != mail.OverQuota || mail.KindOf(copyAll()) != mail.OverQuota {
			s.t.Error("the quota allows more than 1024 messages")
		}
	})
}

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

// leaderless renews no loan while it is so.
type leaderless struct {
	mailbox.Store
	so atomic.Bool
}

// ProposeCommand implements command.Proposer.
func (k *leaderless) ProposeCommand(ctx context.Context, req command.Request) (any, error) {
	switch cmd := req.Command().(type) {
	case folders.RenewLease:
		return k.RenewLoan(ctx, cmd)
	}
	return k.Store.ProposeCommand(ctx, req)
}

func (k *leaderless) RenewLoan(ctx context.Context, c folders.RenewLease) (folders.LeaseResult, error) {
	if k.so.Load() {
		return folders.LeaseResult{}, mail.Fail(mail.Unavailable, "there is no leader")
	}
	return command.Propose(ctx, k.Store, c)
}

func TestWhatCouldNotBeSentIsNotDeletedByCommandsSentAhead(t *testing.T) {
	k := &leaderless{}
	story(t, mailboxtest.Options{Deps: func(d *mailbox.Deps) { k.Store, d.Store = d.Store, k }}, func(o *office) {
		o.Mail(queue, letter("one"), "anna@jansen.example", "bob@jansen.example")
		c := o.enter()
		k.so.Store(true)
		time.Sleep(25 * time.Second)
		io.WriteString(c, "RETR 1\r\nDELE 1\r\nRETR 2\r\n")
		c.hear("-ERR [SYS/TEMP]")
		c.hear("-ERR message 1 not deleted because it could not be retrieved")
		c.hear("-ERR [SYS/TEMP]")
		k.so.Store(false)
		c.many("RETR 2")
		c.say("DELE 2", "+OK")
		c.say("QUIT", "+OK")
		o.wantHolds(queue, "[anna@jansen.example]")
	})
}

func TestSmallMessagesForManyDoNotMakeAListWithoutEnd(t *testing.T) {
	tier.LongUnderRace(t)
	story(t, mailboxtest.Options{}, func(o *office) {
		var to []mail.Address
		for i := range spool.MaxRecipients {
			to = append(to, mail.Address(fmt.Sprint(i, "@a.example")))
		}
		for range 251 {
			o.Mail(box, letter("spam"), to...)
		}
		o.Mail(queue, letter("one"), "anna@jansen.example")
		o.enter().say("STAT", "+OK 250001 ")
	})
}

func TestACustomerMakesNoMoreMessagesThanHisQuotaStandsFor(t *testing.T) {
	story(t, mailboxtest.Options{}, func(o *office) {
		o.Account(directory.Account{Login: "jansen", Quota: 1 << 20})
		ctx := context.Background()
		v, err := o.Desk.NewSession("jansen", "test")
		if err != nil {
			o.t.Fatal(err)
		}
		b, err := v.OpenMailbox(ctx)
		if err != nil {
			o.t.Fatal(err)
		}
		one := func() error {
			_, err := b.Append(ctx, folders.Inbox, strings.NewReader("x"), 1, 0, folders.FlagSet{})
			return err
		}
		double := func() error {
			uids, _ := b.UIDs(&folders.Folder{ID: folders.Inbox, UIDNext: folders.MaxUID})
			_, err := b.Copy(ctx, folders.Inbox, uids, folders.Inbox)
			return err
		}
		err = one()
		for i := 0; i < 10 && err == nil; i++ {
			err = double()
		}
		if err != nil {
			o.t.Fatal(err)
		}
		if mail.KindOf(one()) != mail.OverQuota || mail.KindOf(double()) != mail.OverQuota {
			o.t.Error("there is room for more than 1024 messages")
		}
	})
}

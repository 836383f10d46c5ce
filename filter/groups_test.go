package filter_test

import (
	"errors"
	"fmt"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

var teamAddress = []string{"team@jansen.example"}

// changeRecord changes an account or a user mailbox.
func (fx *fixture) changeRecord(login mail.Login, change func(*directory.Account)) {
	fx.apply(func(tx kv.Tx) error {
		a, err := directory.Reader{R: tx}.StoredAccount(login)
		if err != nil {
			return err
		}
		change(a)
		results, err := directory.PutAccounts{Items: []directory.PutAccount{{Account: *a, IfVersion: a.Version}}}.Apply(tx, fx.now())
		return errors.Join(err, results[0].Err())
	})
}

// putSchoolForward forwards an address of the account jansen.
func (fx *fixture) putSchoolForward(from mail.Address, keep bool, to ...mail.Address) {
	fx.apply(func(tx kv.Tx) error {
		_, _, err := relay.PutForward{Login: "jansen", From: from, To: to, KeepCopy: keep, MaxForwards: 10}.Apply(tx, fx.now())
		return err
	})
}

func TestGroupIsRejectedOnlyWithoutMembers(t *testing.T) {
	withSchool(t, "piet", func(fx *fixture) {
		disable := func(a *directory.Account) { a.Inactive = "has left" }
		fx.putSchoolForward("team@jansen.example", false, "piet@jansen.example", "bram@jansen.example")
		fx.changeRecord("piet", disable)
		fx.sendExpect(externalIP, anna, sampleMessage, teamAddress, "250")
		if got := destinations(fx.takeCopies()); got != "mailbox/bram bram@jansen.example" {
			t.Errorf("the message goes to %s", got)
		}
		fx.changeRecord("bram", disable)
		fx.sendExpect(externalIP, anna, sampleMessage, teamAddress, "550 5.1.1")
	})
}

func TestFullOwnerDoesNotBlockAGroup(t *testing.T) {
	withSchool(t, "piet", func(fx *fixture) {
		fx.putSchoolForward("team@jansen.example", false, "office@jansen.example", "bram@jansen.example")
		fx.putSchoolForward("desk@jansen.example", false, "office@jansen.example")
		fx.changeRecord("jansen", func(a *directory.Account) { a.Quota = 1 })
		c := fx.dial(externalIP)
		defer c.Close()
		c.readReply()
		c.cmd("EHLO mail.world.example")
		c.cmd("MAIL FROM:<%s> SIZE=1000", anna)
		for to, accepted := range map[string]bool{"team": true, "desk": false} {
			if reply := c.cmd("RCPT TO:<%s@jansen.example>", to); (reply[0] == '2') != accepted {
				t.Errorf("%s: %s", to, reply)
			}
		}
	})
}

func TestMembersForwardDoesNotMoveSpamToTheOwner(t *testing.T) {
	withSchool(t, "piet", func(fx *fixture) {
		fx.putSchoolForward("team@jansen.example", false, "piet@jansen.example", "bram@jansen.example")
		fx.putSchoolForward("piet@jansen.example", true, "piet@home.example")
		fx.dns.update(func() { fx.dns.txt["_dmarc.world.example"] = "v=DMARC1; p=reject" })
		fx.sendExpect(externalIP, "a@else.example", sampleMessage, teamAddress, "250")
		// Delivered-To would stop piet's forward on release.
		fx.expectCopies("quarantine/piet piet@jansen.example", "quarantine/bram bram@jansen.example")
	})
}

func TestGroupMembersCountOnceTowardTheRecipientLimit(t *testing.T) {
	withSchool(t, "piet", func(fx *fixture) {
		var members []mail.Address
		for i := range 2 * relay.MaxGroupMembers {
			members = append(members, mail.Address(fmt.Sprintf("u%d@jansen.example", i)))
		}
		fx.putSchoolForward("a@jansen.example", false, members[:relay.MaxGroupMembers]...)
		fx.putSchoolForward("b@jansen.example", false, "a@jansen.example")
		fx.putSchoolForward("c@jansen.example", false, members[relay.MaxGroupMembers:]...)
		to := []string{"a@jansen.example", "b@jansen.example", "bram@jansen.example", "c@jansen.example"}
		fx.sendExpect(externalIP, anna, sampleMessage, to, "452 4.5.3", "250")
	})
}

func TestNestedGroupDoesNotBelongToAMemberWhoForwardsToIt(t *testing.T) {
	withSchool(t, "piet", func(fx *fixture) {
		fx.putSchoolForward("team@jansen.example", false, "piet@jansen.example", "board@jansen.example")
		fx.putSchoolForward("piet@jansen.example", false, "board@jansen.example")
		fx.putSchoolForward("board@jansen.example", false, "x@home.example")
		fx.sendExpect(externalIP, anna, sampleMessage, teamAddress, "250")
		fx.expectCopies("out/home.example x@home.example <jansen@provider.example> jansen team@jansen.example board@jansen.example")
	})
}

func TestUpstreamMailForAGroupDoesNotWaitForAllMembers(t *testing.T) {
	runFixture(t, enableUpstream, func(fx *fixture) {
		fx.addCustomer("jansen", false)
		fx.addCustomer("piet", false)
		fx.addForwards("team@jansen.example > a@jansen.example b@piet.example", "info@jansen.example > x@home.example keep",
			"alias@jansen.example > info@jansen.example", "away@jansen.example > x@home.example y@home.example",
			"mixed@jansen.example > a@jansen.example x@home.example")
		for to, want := range map[string]bool{"team": false, "mixed": false, "info": true, "alias": true, "away": true} {
			fx.sendExpect(upstreamIP, anna, sampleMessage, []string{to + "@jansen.example"}, "250")
			if got := fx.takeCopies()[0].allOrNone; got != want {
				t.Errorf("%s: AllOrNone is %v", to, got)
			}
		}
	})
}

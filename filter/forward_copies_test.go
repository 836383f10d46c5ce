package filter_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// expectCopies checks the queue, recipients, envelope sender, account and Delivered-To addresses of each stored copy.
func (fx *fixture) expectCopies(want ...string) {
	fx.t.Helper()
	var got []string
	for _, c := range fx.takeCopies() {
		text := destinations([]storedCopy{c})
		if c.copy.Sender != nil {
			text += fmt.Sprintf(" <%s> %s", c.copy.From, c.copy.Sender.Login)
		}
		for line := range strings.Lines(c.copy.PrependHeaders) {
			if via, ok := strings.CutPrefix(line, "Delivered-To:"); ok {
				text += strings.TrimRight(via, "\r\n")
			}
		}
		got = append(got, text)
	}
	if !slices.Equal(got, want) {
		fx.t.Errorf("the copies are\n%s\nwant\n%s", strings.Join(got, "\n"), strings.Join(want, "\n"))
	}
}

// withForwardingUsers is withSchool with users who forward to home.example and are the members of staff.
func withForwardingUsers(t *testing.T, submitter mail.Login, test func(*fixture)) {
	withSchool(t, submitter, func(fx *fixture) {
		for _, c := range []relay.PutForward{
			{Login: "jansen", From: "staff@jansen.example", To: []mail.Address{"piet@jansen.example", "bram@jansen.example"}},
			{Login: "bakker", From: "info@bakker.example", To: []mail.Address{"b@home.example"}},
			{Login: "piet", From: "piet@provider.example", To: []mail.Address{"piet@home.example"}},
			{Login: "bram", From: "bram@provider.example", To: []mail.Address{"bram@home.example"}},
		} {
			c.MaxForwards = 1
			c.Provider = fx.provider
			fx.apply(func(tx kv.Tx) error {
				_, _, err := c.Apply(tx, fx.now())
				return err
			})
		}
		test(fx)
	})
}

func TestForwardsToOneProviderKeepTheirOwnCopies(t *testing.T) {
	withForwardingUsers(t, "jansen", func(fx *fixture) {
		fx.sendExpect(externalIP, anna, sampleMessage, []string{"piet@jansen.example", "staff@jansen.example", "info@bakker.example"}, "250")
		fx.expectCopies("out/home.example piet@home.example <piet@jansen.example> jansen piet@jansen.example",
			"out/home.example bram@home.example <bram@jansen.example> jansen staff@jansen.example bram@jansen.example",
			"out/home.example b@home.example <bakker@provider.example> bakker info@bakker.example")
	})
}

func TestSubmittedMailSharesAProviderWithForwards(t *testing.T) {
	withForwardingUsers(t, "bakker", func(fx *fixture) {
		const from, message = "jan@bakker.example", "From: jan@bakker.example\r\n\r\nhello\r\n"
		to := []string{"info@bakker.example", "piet@jansen.example", "x@home.example", "y@home.example"}
		fx.sendExpect(jansensServer, from, message, to, "250")
		fx.expectCopies("out/home.example x@home.example,y@home.example <> bakker",
			"out/home.example b@home.example <> bakker info@bakker.example",
			"out/home.example piet@home.example <jan@bakker.example> jansen piet@jansen.example")
	})
}

func TestOneMembersLoopDoesNotStopOtherForwards(t *testing.T) {
	withForwardingUsers(t, "jansen", func(fx *fixture) {
		staff := []string{"staff@jansen.example"}
		fx.sendExpect(externalIP, anna, "Delivered-To: piet@jansen.example\r\n"+sampleMessage, staff, "250")
		fx.expectCopies("out/home.example bram@home.example <bram@jansen.example> jansen staff@jansen.example bram@jansen.example",
			"mailbox/piet piet@jansen.example")
		fx.sendExpect(externalIP, anna, "Delivered-To: staff@jansen.example\r\n"+sampleMessage, staff, "250")
		fx.expectCopies("mailbox/piet piet@jansen.example", "mailbox/bram bram@jansen.example")
	})
}

// CheckMessage refuses the mail of senders with the tag "blocked".
func (relayFor) CheckMessage(_ context.Context, env relay.Envelope, _ policy.Message) (relay.OutboundResult, error) {
	if strings.HasSuffix(env.From.Local(), "+blocked") {
		reply := mail.Reply{Code: 451, Status: mail.Status{4, 7, 1}, Text: "the message cannot be checked now; try again later"}
		return relay.OutboundResult{}, &policy.Rejection{Reply: reply, Cause: policy.CauseTempFailure}
	}
	return relay.OutboundResult{}, nil
}

func TestAColleaguesForwardIsTheSubmittersOutboundMail(t *testing.T) {
	withForwardingUsers(t, "piet", func(fx *fixture) {
		message := messageFrom("piet@jansen.example")
		staff := []string{"staff@jansen.example"}
		fx.sendExpect(jansensServer, "piet@jansen.example", message, staff, "250")
		fx.expectCopies("out/home.example piet@home.example <> piet staff@jansen.example piet@jansen.example",
			"out/home.example bram@home.example <> piet staff@jansen.example bram@jansen.example")
		fx.sendExpect(jansensServer, "piet+blocked@jansen.example", message, staff, "451")
		fx.putSchoolForward("team@jansen.example", false, "office@jansen.example", "bram@jansen.example")
		fx.sendExpect(jansensServer, "piet+blocked@jansen.example", message, teamAddress, "451")
	})
}

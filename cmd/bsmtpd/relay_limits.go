package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func relayLimits(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "limits LOGIN",
		Short: "Show an account's sending limits and usage",
		Long: "Show an account's sending limits and current usage: messages per 5 minutes, volume this\n" +
			"month, and recipients per message. Mail over a limit is deferred, and the customer's\nserver retries it later.",
		Example: "  bsmtpd relay limits jansen",
		Args:    exactly("LOGIN"),
		RunE: func(c *cobra.Command, args []string) error {
			login, cl, err := a.customer(args[0])
			if err != nil {
				return err
			}
			l, err := cl.RelayLimits(c.Context(), login)
			if err != nil {
				return err
			}
			if a.json() {
				return a.line(l)
			}
			t := a.table("LIMIT", a.label("SCOPE", "OF"), "USED", a.label("MAXIMUM", "MOST"), a.label("LIMITED UNTIL", "FULL UNTIL"))
			for _, one := range l.Limits {
				until := ""
				if !one.Until.IsZero() {
					until = moment(one.Until)
				}
				t.row(a.limitName(one.Limit), cmp.Or(one.Of, "the account"), used(&one), a.most(&one), until)
			}
			return t.end()
		},
	}
}

func (a *app) limitName(limit string) string {
	switch limit {
	case "messages":
		return a.label("messages per 5 minutes", "messages in 5 minutes")
	case "volume":
		return "volume this month"
	case "recipients":
		return a.label("recipients per message", "recipients of a message")
	}
	return limit
}

func used(l *wire.RelayLimit) string {
	switch l.Limit {
	case "recipients":
		return ""
	case "volume":
		return mail.Size(l.Used).String()
	}
	return fmt.Sprint(l.Used)
}

func (a *app) most(l *wire.RelayLimit) string {
	switch {
	case l.Most == 0:
		return a.label("unlimited", "any")
	case l.Limit == "volume":
		return mail.Size(l.Most).AsSet()
	}
	return fmt.Sprint(l.Most)
}

// trusts are how far a server can be trusted.
var trusts = []string{"safe", "suspect", "unsafe"}

func relayServerSet(a *app) *cobra.Command {
	var reason string
	c := &cobra.Command{
		Use:   "set LOGIN SERVER safe|suspect|unsafe",
		Short: "Set the trust status of a customer's server",
		Long: `Set the trust status of a customer's server. A suspect server has a reduced sending limit,
and becomes safe again after two days without signs of abuse. An unsafe server cannot
send, and its queued mail stays on hold until you set it to safe or suspect.

SERVER is a name from "bsmtpd relay server list". All mail clients that authenticate with
the account's own password count as one server, named "-".

This command does not notify the customer of the new status.`,
		Example: `  bsmtpd relay server set jansen 192.0.2.10 safe --reason "malware removed"
  bsmtpd relay server set jansen - unsafe --reason "password compromised"`,
		Args: exactly("LOGIN", "SERVER", "STATUS"),
		RunE: func(c *cobra.Command, args []string) error {
			login, err := parseLogin(args[0])
			if err != nil {
				return err
			}
			if !slices.Contains(trusts, args[2]) {
				return usagef("unknown status %q; use %s", args[2], strings.Join(trusts, ", "))
			}
			cl, err := a.client()
			if err != nil {
				return err
			}
			if err := cl.SetRelayStatus(c.Context(), login, args[1], wire.SetRelayStatus{Status: args[2], Reason: reason}); err != nil {
				return err
			}
			err = a.say(map[string]string{"account": string(login), "server": args[1], "status": args[2]}, "server %s of account %s is %s", args[1], login, args[2])
			if err == nil && args[2] != "safe" {
				a.untold(c.Context(), cl, login)
			}
			return err
		},
	}
	c.Flags().StringVar(&reason, "reason", "", "reason, visible to staff and the customer")
	return c
}

// untold says that no letter goes out, as one does where the evidence decides, and whom to tell.
func (a *app) untold(ctx context.Context, cl *client.Client, login mail.Login) {
	whom := "the account has no contact address"
	if acct, err := cl.Account(ctx, login); err != nil {
		whom = "for the contact address: bsmtpd account show " + string(login)
	} else if acct.Contact != "" {
		whom = "the contact address is " + harmless(string(acct.Contact))
	}
	a.note("manual changes send no notification, so inform the customer yourself; %s", whom)
}

// trustText is how far a server is trusted, on a line.
func trustText(t *wire.RelayStatus) string {
	switch {
	case t == nil:
		return ""
	case !t.Until.IsZero():
		return t.Status + " until " + moment(t.Until)
	}
	return t.Status
}

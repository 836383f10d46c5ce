package relaycmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

func relayLimits(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "limits LOGIN",
		Short: "Show an account's sending limits and usage",
		Long: "Show an account's sending limits and current usage: messages per 5 minutes, volume this\n" +
			"month, and recipients per message. Mail over a limit is deferred, and the customer's\nserver retries it later.",
		Example: "  bsmtpd relay limits jansen",
		Args:    cli.ExactArgs("LOGIN"),
		RunE: a.WithAccount(func(c *cobra.Command, _ []string, cl *client.Client, login mail.Login) error {
			l, err := cl.RelayLimits(c.Context(), login)
			if err != nil {
				return err
			}
			if a.JSON() {
				return a.PrintJSON(l)
			}
			t := a.Table("LIMIT", a.Label("SCOPE", "OF"), "USED", a.Label("MAXIMUM", "MOST"),
				a.Label("LIMITED UNTIL", "FULL UNTIL"))
			for _, limit := range l.Limits {
				until := ""
				if !limit.Until.IsZero() {
					until = output.Timestamp(limit.Until)
				}
				t.Row(limitName(a, limit.Limit), cmp.Or(limit.Of, "the account"), formatLimitUsage(&limit), formatLimitMax(a, &limit), until)
			}
			return t.Flush()
		}),
	}
}

func limitName(a *cli.App, limit string) string {
	switch limit {
	case "messages":
		return a.Label("messages per 5 minutes", "messages in 5 minutes")
	case "volume":
		return "volume this month"
	case "recipients":
		return a.Label("recipients per message", "recipients of a message")
	}
	return limit
}

func formatLimitUsage(l *wire.RelayLimit) string {
	switch l.Limit {
	case "recipients":
		return ""
	case "volume":
		return mail.Size(l.Used).String()
	}
	return fmt.Sprint(l.Used)
}

func formatLimitMax(a *cli.App, l *wire.RelayLimit) string {
	switch {
	case l.Most == 0:
		return a.Label("unlimited", "any")
	case l.Limit == "volume":
		return mail.Size(l.Most).AsSet()
	}
	return fmt.Sprint(l.Most)
}

// reputationStatuses lists the reputations that a server can have.
var reputationStatuses = []string{"safe", "suspect", "unsafe"}

func relayServerSet(a *cli.App) *cobra.Command {
	var reason string
	c := &cobra.Command{
		Use:   "set LOGIN SERVER safe|suspect|unsafe",
		Short: "Set the trust status of a customer's server",
		Long: `Set the trust status of a customer's server. A suspect server has a reduced sending limit,
and becomes safe again after two days without signs of abuse. An unsafe server cannot
send, and its queued mail is put on hold. That mail stays on hold when you set the server to
safe or suspect; release it with "bsmtpd queue release --held-for LOGIN/SERVER".

Setting a server to safe also ends its spam run, but releases no mail that is held as spam.
Setting it to suspect or unsafe revokes the texts that were released for it as wanted.

SERVER is a name from "bsmtpd relay server list". All mail clients that authenticate with
the account's own password count as one server, named "-".

This command does not notify the customer of the new status.`,
		Example: `  bsmtpd relay server set jansen 192.0.2.10 safe --reason "malware removed"
  bsmtpd relay server set jansen - unsafe --reason "password compromised"`,
		Args: cli.ExactArgs("LOGIN", "SERVER", "STATUS"),
		RunE: func(c *cobra.Command, args []string) error {
			login, err := cli.ParseLogin(args[0])
			if err != nil {
				return err
			}
			if !slices.Contains(reputationStatuses, args[2]) {
				return cli.Usagef("unknown status %q; use %s", args[2], strings.Join(reputationStatuses, ", "))
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			var warnings []string
			err = cl.CollectWarnings(&warnings).SetRelayStatus(c.Context(), login, args[1], wire.SetRelayStatus{Status: args[2], Reason: reason})
			if err != nil {
				return err
			}
			defer a.Warn(warnings...)
			err = a.PrintResult(map[string]string{"account": string(login), "server": args[1], "status": args[2]}, "server %s of account %s is %s", args[1], login, args[2])
			if err == nil && args[2] != "safe" {
				warnNotNotified(c.Context(), a, cl, login)
			}
			return err
		},
	}
	c.Flags().StringVar(&reason, "reason", "", "reason, visible to staff and the customer")
	return c
}

// warnNotNotified reminds the operator that a manual status change, unlike an automatic one, sends no notice. It
// includes the customer's contact address.
func warnNotNotified(ctx context.Context, a *cli.App, cl *client.Client, login mail.Login) {
	contactHint := "the account has no contact address"
	if acct, err := cl.Account(ctx, login); err != nil {
		contactHint = "for the contact address: bsmtpd account show " + string(login)
	} else if acct.Contact != "" {
		contactHint = "the contact address is " + output.Sanitize(string(acct.Contact))
	}
	a.Note("manual changes send no notification, so inform the customer yourself; %s", contactHint)
}

// formatReputation returns a server's reputation and its expiry time, if any.
func formatReputation(t *wire.RelayStatus) string {
	if t == nil {
		return ""
	}
	text := t.Status
	if !t.Until.IsZero() {
		text += " until " + output.Timestamp(t.Until)
	}
	if t.Complaints > 0 {
		text += fmt.Sprintf(" (complaints: %d)", t.Complaints)
	}
	return text
}

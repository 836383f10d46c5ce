package relaycmd

import (
	"context"
	"net/netip"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/accountcmd"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

// addAsCustomer adds a server under the rules for customers, and prints the password or the next step.
func addAsCustomer(ctx context.Context, a *cli.App, cl *client.Client, login mail.Login, server wire.AddRelayServer) error {
	added, err := cl.AddRelayServer(ctx, login, server)
	switch {
	case err != nil:
		return err
	case added.Password != nil:
		return accountcmd.PrintPassword(a, *added.Password, "sending account "+added.Password.Name+" can now relay")
	case added.Request != nil:
		return a.PrintResult(added, "%s", describeRequest(added.Request))
	}
	return a.PrintResult(added, "server %s of account %s can now relay", added.Server, login)
}

// describeRequest returns the state of a request and the next step.
func describeRequest(q *wire.RelayRequest) string {
	switch {
	case q.State == wire.RelayRequestRefused:
		return "the request for " + q.Address + " was refused: " + output.Sanitize(q.Reason)
	case q.Code == nil:
		return "server " + q.Address + " cannot relay until the provider approves it"
	}
	indent := func(text string) string { return "\n\n    " + strings.ReplaceAll(text, "\n", "\n    ") }
	return "server " + q.Address + " cannot relay until the provider approves it, or it sends a one-time code.\n" +
		"The code expires at " + output.Timestamp(q.CodeExpires) + ". Run this on the server:" + indent(q.Code.Swaks) +
		"\n\nOr, if its mail server already uses " + q.Code.Server + " as the smarthost, without a login:" + indent(q.Code.Sendmail) +
		"\n\nOr type these lines:" + indent(q.Code.Telnet)
}

func relayRequests(a *cli.App) *cobra.Command {
	return cli.Group("request", "Manage customers' requests to register a sending server",
		`A customer who adds an IP address that is not one of their fixed addresses creates a
request. The address can relay after an operator approves the request, or after it has
sent a one-time code to the relay.`,
		relayRequestList(a), relayRequestShow(a),
		relayRequestDecide(a, "approve", "approved", "Approve a request and notify the customer", `"the customer's rented server"`),
		relayRequestDecide(a, "refuse", "refused", "Refuse a request and notify the customer", `"shared web hosting; use a sending account"`),
		relayRequestWithdraw(a))
}

func relayRequestList(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "list [LOGIN]",
		Short:   "List all pending requests, or an account's pending and refused ones",
		Example: "  bsmtpd relay request list\n  bsmtpd relay request list jansen",
		Args:    cobra.MaximumNArgs(1),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			list := cli.List[wire.RelayRequest]{
				Columns: []string{"ACCOUNT", "ADDRESS", "STATE", "REQUESTED", "BY", "NOTE", "REASON"},
				Row: func(t *output.Table, q wire.RelayRequest) {
					t.Row(string(q.Account), q.Address, q.State, output.Timestamp(q.Requested), q.By, q.Note, q.Reason)
				},
				Empty: "no requests are pending",
			}
			if len(args) == 0 {
				return list.Print(a, cl.PendingRelayRequests(c.Context()))
			}
			login, err := cli.ParseLogin(args[0])
			if err != nil {
				return err
			}
			return list.Print(a, cl.RelayRequests(c.Context(), login))
		}),
	}
}

func relayRequestShow(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "show LOGIN ADDRESS",
		Short: "Show a request and how to send its one-time code",
		Long: `Show a request and how to send its one-time code. If the code has expired, the customer
gets a new one by adding the address again.`,
		Example: "  bsmtpd relay request show jansen 198.51.100.7",
		Args:    cli.ExactArgs("LOGIN", "ADDRESS"),
		RunE: a.WithAccount(func(c *cobra.Command, args []string, cl *client.Client, login mail.Login) error {
			ip, err := netip.ParseAddr(args[1])
			if err != nil {
				return invalidServerError(args[1], login)
			}
			for q, err := range cl.RelayRequests(c.Context(), login) {
				if err != nil {
					return err
				}
				if q.Address == ip.Unmap().String() {
					return a.PrintResult(q, "%s", describeRequest(&q))
				}
			}
			return mail.Failf(mail.NotFound, "account %s has no request for %s; see: bsmtpd relay server list %[1]s", login, ip)
		}),
	}
}

func relayRequestDecide(a *cli.App, decision, outcome, short, exampleReason string) *cobra.Command {
	req := wire.RelayDecision{Decision: decision}
	c := &cobra.Command{
		Use:     decision + " LOGIN ADDRESS",
		Short:   short,
		Example: "  bsmtpd relay request " + decision + " jansen 198.51.100.7 --reason " + exampleReason,
		Args:    cli.ExactArgs("LOGIN", "ADDRESS"),
		RunE: a.WithAccount(func(c *cobra.Command, args []string, cl *client.Client, login mail.Login) error {
			if decision == "refuse" && req.Reason == "" {
				return cli.Usagef("--reason is required; it is shown to the customer")
			}
			if err := cl.DecideRelayRequest(c.Context(), login, args[1], req); err != nil {
				return err
			}
			return a.PrintResult(map[string]string{"account": string(login), outcome: args[1]}, "server %s of account %s %s; the customer is notified", args[1], login, outcome)
		}),
	}
	c.Flags().StringVar(&req.Reason, "reason", "", "reason, shown to the customer and recorded in the audit log")
	return c
}

func relayRequestWithdraw(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "withdraw LOGIN ADDRESS",
		Short:   "Withdraw a pending request",
		Example: "  bsmtpd relay request withdraw jansen 198.51.100.7",
		Args:    cli.ExactArgs("LOGIN", "ADDRESS"),
		RunE: a.WithAccount(func(c *cobra.Command, args []string, cl *client.Client, login mail.Login) error {
			if err := cl.WithdrawRelayRequest(c.Context(), login, args[1]); err != nil {
				return err
			}
			return a.PrintResult(map[string]string{"account": string(login), "withdrawn": args[1]}, "request for %s withdrawn", args[1])
		}),
	}
}

package relaycmd

import (
	"bytes"
	"cmp"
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

// Port25Command returns "bsmtpd port25".
func Port25Command(a *cli.App) *cobra.Command {
	return cli.Group("port25", "Manage port 25 exceptions, open relay tests and abuse cases",
		`Manage port 25 exceptions, open relay tests and abuse cases.

These commands assume that your firewall blocks connections from the internet to
customers' port 25. An exception opens that port for one IP address. An abuse case tracks
an open relay or a complaint. An open case blocks the customer's port 25, their use of
your relay, or both.`,
		port25List(a), port25Show(a), port25Request(a), port25Decide(a), port25Answer(a), port25LineType(a), port25Export(a),
		port25Test(a), port25Complaint(a), port25Comment(a), port25Close(a), port25CloseLine(a), port25ReopenLine(a), port25Disconnect(a))
}

func port25List(a *cli.App) *cobra.Command {
	var pendingOnly bool
	c := &cobra.Command{
		Use:     "list",
		Short:   "List port 25 exceptions, requests and abuse cases",
		Example: "  bsmtpd port25 list --waiting",
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			list := cli.List[wire.Port25Status]{
				Columns: []string{"ACCOUNT", "ADDRESS", a.Label("TYPE", "WHAT"), "SINCE", "DUE", "STATE"},
				Row: func(t *output.Table, record wire.Port25Status) {
					addPort25Rows(a, t, &record, pendingOnly)
				},
				Empty:        "port 25 is closed for all customers, and there are no cases",
				FlushOnError: true,
			}
			if pendingOnly {
				list.Empty = "no pending requests or open cases"
			}
			return list.Print(a, cl.Port25Statuses(c.Context(), pendingOnly, client.Page{}))
		}),
	}
	c.Flags().BoolVar(&pendingOnly, "waiting", false, "show only pending requests and open cases")
	return c
}

func addPort25Rows(a *cli.App, t *output.Table, record *wire.Port25Status, pendingOnly bool) {
	login := string(record.Account)
	for _, x := range record.Exceptions {
		if !pendingOnly || x.State == "asked" {
			since := x.Decided
			if since.IsZero() {
				since = x.Asked
			}
			t.Row(login, x.Address, x.Ground, output.Timestamp(since), output.Timestamp(x.Due),
				a.DisplayName(cli.ExceptionNames, formatExceptionState(&x, record.Cases)))
		}
	}
	for _, c := range record.Cases {
		if !pendingOnly || c.Closed.IsZero() {
			t.Row(login, cmp.Or(c.Address, "all"), fmt.Sprint("case ", c.Number), output.Timestamp(c.Opened),
				output.Timestamp(c.Due), formatCaseState(&c))
		}
	}
	for _, s := range record.Sessions {
		if s.Failed != "" {
			t.Row(login, "-", "session "+s.ID, "-", "-", formatSessionFilter(&s))
		}
	}
}

func formatExceptionState(x *wire.Port25Exception, cases []wire.Port25Case) string {
	switch {
	case x.NeedsInformation:
		return "requested; waiting for more information"
	case x.Late:
		return "requested; decision OVERDUE"
	case x.Open:
		return "granted, port open"
	case x.State == "granted":
		for _, c := range cases {
			if c.Closed.IsZero() && (c.Address == "" || c.Address == x.Address) {
				return fmt.Sprint("granted, but blocked by case ", c.Number)
			}
		}
		return "granted, but blocked: the address no longer belongs to the account"
	}
	return x.State
}

func port25Request(a *cli.App) *cobra.Command {
	var req wire.PutPort25Request
	c := &cobra.Command{
		Use:   "request LOGIN ADDRESS --category CATEGORY --reason TEXT",
		Short: "Request a port 25 exception for a customer's IP address",
		Long: `Request an exception that opens port 25 in your firewall for a customer's server. ADDRESS
is one of the account's fixed IP addresses, or a server registered with
"bsmtpd relay server add". An operator should grant or refuse the request within two
business days, with "bsmtpd port25 decide". The categories are:

  partner       a well-maintained mail service run by a partner
  colocation    a colocated server
  third-party   a well-maintained mail service run by a third party

An account can have at most two addresses in the partner and colocation categories
combined. Accounts with the line type "home" ("bsmtpd port25 line-type") are not eligible
for any exception.`,
		Example: `  bsmtpd port25 request jansen 192.0.2.10 --category colocation --reason "the server in rack 12"`,
		Args:    cli.ExactArgs("LOGIN", "ADDRESS"),
		RunE: func(c *cobra.Command, args []string) error {
			if req.Address, req.Ground = args[1], strings.ToLower(req.Ground); req.Ground == "" || req.Why == "" {
				return cli.Usagef("--category (partner, colocation or third-party) and --reason are required")
			}
			login, cl, err := a.AccountClient(args[0])
			if err != nil {
				return err
			}
			if err := cl.RequestPort25(c.Context(), login, req); err != nil {
				return err
			}
			return a.PrintResult(req, "exception requested; to grant it, run: bsmtpd port25 decide %s %s grant --reason TEXT", login, req.Address)
		},
	}
	c.Flags().StringVar(&req.Ground, "category", "", "exception category: partner, colocation or third-party")
	c.Flags().StringVar(&req.Why, "reason", "", "purpose of the server and who maintains it, visible to the customer")
	return c
}

func port25Decide(a *cli.App) *cobra.Command {
	var req wire.PutPort25Decision
	c := &cobra.Command{
		Use:   "decide LOGIN ADDRESS grant|refuse|ask|withdraw --reason TEXT",
		Short: "Grant or refuse a request, ask for more information, or withdraw an exception",
		Long: `Grant or refuse a request for a port 25 exception, or withdraw an existing exception. The
customer receives a notification that includes the reason. The change takes effect when
your firewalls next load the output of "bsmtpd port25 export".

With "ask", the reason is a question for the customer, and replaces any unanswered one.
The request has no deadline until they answer, in the portal or with
"bsmtpd port25 answer".`,
		Example: `  bsmtpd port25 decide jansen 192.0.2.10 grant --reason "tested; managed by an IT firm"
  bsmtpd port25 decide jansen 192.0.2.10 ask --reason "Who maintains the server?"`,
		Args: cli.ExactArgs("LOGIN", "ADDRESS", "grant|refuse|ask|withdraw"),
		RunE: func(c *cobra.Command, args []string) error {
			req.Address, req.Decision = args[1], args[2]
			outcome, ok := map[string]string{"grant": "granted", "refuse": "refused", "withdraw": "withdrawn", "ask": "is waiting for more information"}[req.Decision]
			if !ok {
				return cli.Usagef("invalid decision %q; use grant, refuse, ask or withdraw", req.Decision)
			}
			if req.Reason == "" {
				return cli.Usagef("--reason is required; it is shown to the customer")
			}
			login, cl, err := a.AccountClient(args[0])
			if err != nil {
				return err
			}
			var warnings []string
			if err := cl.CollectWarnings(&warnings).DecidePort25(c.Context(), login, req); err != nil {
				return err
			}
			defer a.Warn(warnings...)
			return a.PrintResult(req, "exception for %s %s", req.Address, outcome)
		},
	}
	c.Flags().StringVar(&req.Reason, "reason", "", "reason, shown to the customer and recorded in the audit log")
	return c
}

func port25Answer(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "answer LOGIN ADDRESS TEXT",
		Short:   "Answer a request for more information about an exception",
		Example: `  bsmtpd port25 answer jansen 192.0.2.10 "An IT firm updates it every month."`,
		Args:    cli.ExactArgs("LOGIN", "ADDRESS", "TEXT"),
		RunE: a.WithAccount(func(c *cobra.Command, args []string, cl *client.Client, login mail.Login) error {
			req := wire.PutPort25Answer{Address: args[1], Text: args[2]}
			if err := cl.AnswerPort25(c.Context(), login, req); err != nil {
				return err
			}
			return a.PrintResult(req, "answer recorded; a decision is due in two business days")
		}),
	}
}

func port25LineType(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "line-type LOGIN home|business",
		Short:   "Mark an account as home (no port 25 exceptions) or business",
		Example: "  bsmtpd port25 line-type jansen home",
		Args:    cli.ExactArgs("LOGIN", "home|business"),
		RunE: func(c *cobra.Command, args []string) error {
			if args[1] != "home" && args[1] != "business" {
				return cli.Usagef("invalid line type %q; use home or business", args[1])
			}
			login, cl, err := a.AccountClient(args[0])
			if err != nil {
				return err
			}
			req := wire.PutLineType{Home: args[1] == "home"}
			if err := cl.SetLineType(c.Context(), login, req.Home); err != nil {
				return err
			}
			return a.PrintResult(req, "account %s has a %s line", login, args[1])
		},
	}
}

func port25Export(a *cli.App) *cobra.Command {
	var format, table string
	var accept bool
	c := &cobra.Command{
		Use:   "export",
		Short: "Export the port 25 allowlist for firewalls",
		Long: `Print the IP addresses for which port 25 is open, as a plain list, as JSON, or as an "nft
-f" script that fills the sets port25_v4 and port25_v6.

An incomplete list would make your firewalls block port 25 for approved servers, so the
export fails if the list is empty, or has shrunk by more than a quarter (and at least
three addresses) since yesterday. On a terminal, it asks for confirmation instead.

Addresses removed by an abuse case do not count toward that drop.

If the shorter list is correct, run the command once with --accept. Exports then succeed
again for all your firewalls. Do not use --accept in scripts: it defeats this check.`,
		Example: `  bsmtpd port25 export
  bsmtpd port25 export --format nft > port25.new && nft -f port25.new`,
		Args: cli.ExactArgs(),
		RunE: func(c *cobra.Command, _ []string) error {
			if a.JSON() && !c.Flags().Changed("format") {
				format = "json"
			}
			if !slices.Contains([]string{"list", "nft", "json"}, format) {
				return cli.Usagef("--format %s: use list, nft or json", format)
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			if !accept && output.IsTerminal(a.In) {
				if s, err := cl.Port25Summary(c.Context()); err == nil && s.Doubt != "" {
					a.Note("%s", s.Doubt)
					accept = a.Confirm()
				}
			}
			if accept {
				if err := cl.AcceptExport(c.Context()); err != nil {
					return err
				}
			}
			var buf bytes.Buffer // a partial list must never reach a firewall
			if err := cl.ExportPort25(c.Context(), &buf, format, table); err != nil {
				return err
			}
			_, err = buf.WriteTo(a.Out)
			return err
		},
	}
	c.Flags().StringVar(&format, "format", "list", "export format: list, nft or json")
	c.Flags().StringVar(&table, "table", "", "nftables inet table that contains the sets (default bsmtpd)")
	c.Flags().BoolVar(&accept, "accept", false, "confirm a list that is empty or much shorter than yesterday's")
	return c
}

func port25Disconnect(a *cli.App) *cobra.Command {
	var req wire.Disconnect
	c := &cobra.Command{
		Use:     "disconnect LOGIN --reason TEXT",
		Short:   "End a customer's stuck internet session on the access server (NAS)",
		Example: `  bsmtpd port25 disconnect jansen --reason "customer cannot reconnect"`,
		Args:    cli.ExactArgs("LOGIN"),
		RunE: func(c *cobra.Command, args []string) error {
			if req.Reason == "" {
				return cli.Usagef("--reason is required; it is recorded in the audit log")
			}
			login, cl, err := a.AccountClient(args[0])
			if err != nil {
				return err
			}
			result, err := cl.Disconnect(c.Context(), login, req)
			switch {
			case err != nil:
				return err
			case result.Was:
				return a.PrintResult(result, "%s disconnected session %s", output.Sanitize(result.NAS), output.Sanitize(result.Session))
			}
			return a.PrintResult(result, "%s did not find session %s, or expects different session attributes; "+
				"the session stays listed as online until its Stop record arrives or it times out", output.Sanitize(result.NAS), output.Sanitize(result.Session))
		},
	}
	c.Flags().StringVar(&req.Session, "session", "", "session ID, if the account has several sessions")
	c.Flags().StringVar(&req.NAS, "nas", "", "NAS of the session, if the session ID is ambiguous")
	cli.AddReasonFlag(c, &req.Reason)
	return c
}

package relaycmd

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

// RelayCommand returns "bsmtpd relay".
func RelayCommand(a *cli.App) *cobra.Command {
	return cli.Group("relay", "Manage outbound relay access and sending limits", "",
		cli.Group("server", "Manage the customer servers that are allowed to relay", "",
			relayServerAdd(a), relayServerList(a), relayServerSet(a), relayServerPassword(a), relayServerRemove(a)),
		relayRequests(a),
		relaySenders(a),
		relayExplain(a),
		relayLimits(a),
		relayPool(a))
}

func relayServerAdd(a *cli.App) *cobra.Command {
	var note, name string
	var scram bool
	c := &cobra.Command{
		Use:   "add LOGIN ADDRESS | LOGIN --name NAME",
		Short: "Allow a customer's server to relay, by IP address or with a sending account",
		Long: `Allow a customer's server to send outbound mail. A server with a fixed IP address is
identified by that address. Other servers need a sending account for SMTP AUTH. For
example, --name exchange creates the username LOGIN/exchange, with a generated password
that is shown once.

With a customer's token, only the account's own fixed addresses can relay at once. Any
other address needs an operator's approval, or must send the one-time code that this
command prints. Run it again for a new code. See "bsmtpd relay request".`,
		Example: `  bsmtpd relay server add jansen 192.0.2.10 --note "office mail server"
  bsmtpd relay server add jansen --name exchange`,
		Args: cobra.RangeArgs(1, 2),
		RunE: func(c *cobra.Command, args []string) error {
			login, err := cli.ParseLogin(args[0])
			if err != nil {
				return err
			}
			if (len(args) == 2) == (name != "") {
				return cli.Usagef("specify either the server's ADDRESS or a sending account name with --name")
			}
			if name != "" {
				return addSendingAccount(c.Context(), a, login, name, note, scram)
			}
			if scram {
				return cli.Usagef("--scram applies only to sending accounts (--name)")
			}
			ip, err := netip.ParseAddr(args[1])
			if err != nil {
				return invalidServerError(args[1], login)
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			var warnings []string
			switch err := cl.CollectWarnings(&warnings).PutRelayServer(c.Context(), login, args[1], note); {
			case mail.KindOf(err) == mail.Denied: // only operators register servers directly
				return addAsCustomer(c.Context(), a, cl, login, wire.AddRelayServer{Address: args[1], Note: note})
			case err != nil:
				return err
			}
			if ip = ip.Unmap(); ip.IsPrivate() || ip.IsLinkLocalUnicast() {
				a.Note("%s is a private address; if the server connects through NAT, register its public address", ip)
			}
			outcome := "can now relay"
			if len(warnings) > 0 {
				outcome = "is registered"
			}
			defer a.Warn(warnings...)
			return a.PrintResult(map[string]string{"account": string(login), "server": args[1]}, "server %s of account %s %s", args[1], login, outcome)
		},
	}
	c.Flags().StringVar(&note, "note", "", "description of the server, visible to the customer")
	c.Flags().StringVar(&name, "name", "", "create a sending account with this name")
	c.Flags().BoolVar(&scram, "scram", false, "also enable SCRAM-SHA-256 for the sending account")
	return c
}

// invalidServerError returns a usage error for a server argument that is not an IP address, with advice on what to
// use instead.
func invalidServerError(text string, login mail.Login) error {
	if p, err := netip.ParseAddrPort(text); err == nil {
		return cli.Usagef("%q includes a port; use only the address: %s", text, p.Addr())
	}
	problem := "is not an IP address"
	if _, err := netip.ParsePrefix(text); err == nil {
		problem = "is a network, not a single IP address"
	}
	return cli.Usagef("%q %s; for a server with a dynamic address, create a sending account: bsmtpd relay server add %s --name NAME", text, problem, login)
}

func relayServerList(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "list [LOGIN]",
		Short: "List the servers that are allowed to relay",
		Long: `List the servers of one account, or of all accounts, that are allowed to relay, with the
trust status of each. The status is safe, suspect (throttled) or unsafe (blocked). It
includes the number of recent feedback loop complaints.

Removed servers that are still suspect or unsafe, or have complaints, appear after an
account's registered ones.

Clients that log in with the account's own password share one status. If it is suspect
or unsafe, or has complaints, they appear there as a single server named "-".`,
		Example: "  bsmtpd relay server list\n  bsmtpd relay server list jansen",
		Args:    cli.OptionalArgs("LOGIN"),
		RunE: func(c *cobra.Command, args []string) error {
			var arg string
			if len(args) > 0 {
				arg = args[0]
			}
			login, cl, err := a.AccountClient(arg)
			if err != nil {
				return err
			}
			return listRelayServers(c.Context(), a, cl, login)
		},
	}
}

// listRelayServers prints the servers of an account, or those of all accounts if login is empty.
func listRelayServers(ctx context.Context, a *cli.App, cl *client.Client, login mail.Login) error {
	anyRestricted := false
	list := cli.List[wire.RelayServer]{
		Columns: []string{"SERVER", "STATUS", "ADDED", "BY", "NOTE"},
		Row: func(t *output.Table, s wire.RelayServer) {
			if s.Trust != nil && s.Trust.Status != "safe" {
				anyRestricted = true
			}
			cells := []string{s.Server, formatReputation(s.Trust), output.Timestamp(s.Added), s.By, serverNote(&s)}
			if login == "" {
				cells = slices.Insert(cells, 0, string(s.Account))
			}
			t.Row(cells...)
		},
		Empty: fmt.Sprintf("account %s has no registered servers; add one with \"bsmtpd relay server add %s ADDRESS\"", login, login),
	}
	servers := cl.RelayServers(ctx, login, client.Page{})
	if login == "" {
		servers = cl.AllRelayServers(ctx)
		list.Columns = slices.Insert(list.Columns, 0, "ACCOUNT")
		list.Empty = "there are no registered servers; add one with \"bsmtpd relay server add LOGIN ADDRESS\""
	}
	if err := list.Print(a, servers); err != nil || !anyRestricted {
		return err
	}
	a.Note("for the reason and next steps: bsmtpd relay explain %s", cmp.Or(login, "LOGIN"))
	return nil
}

// serverNote returns the note of a registered server, or the reason why an unregistered one is listed.
func serverNote(s *wire.RelayServer) string {
	switch {
	case !s.Added.IsZero():
		return s.Note
	case s.Server == "-":
		return "logins with the account password"
	}
	return "removed"
}

func relayServerRemove(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "remove LOGIN SERVER...",
		Short:   "Revoke a server's relay access",
		Example: "  bsmtpd relay server remove jansen 192.0.2.10",
		Args:    cobra.MinimumNArgs(2),
		RunE: a.WithAccount(func(c *cobra.Command, args []string, cl *client.Client, login mail.Login) error {
			for _, server := range args[1:] {
				if err := cl.RemoveRelayServer(c.Context(), login, server); err != nil {
					return err
				}
				if err := a.PrintResult(map[string]string{"removed": server}, "server %s of account %s can no longer relay", server, login); err != nil {
					return err
				}
			}
			return nil
		}),
	}
}

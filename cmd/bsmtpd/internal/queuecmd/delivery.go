package queuecmd

import (
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

// DeliveryCommand returns "bsmtpd delivery".
func DeliveryCommand(a *cli.App) *cobra.Command {
	return cli.Group("delivery", "Suspend, resume and check delivery; manage source IPs",
		"Manage delivery. While delivery is suspended, mail is still accepted and queued.",
		deliverySuspend(a), deliveryResume(a), deliveryList(a), deliverySources(a), deliveryAnnounce(a), deliveryAnnounced(a), deliveryWithdraw(a), deliveryCheck(a))
}

// scopeFlags holds the flags that select the scope of a suspension.
type scopeFlags struct{ account, domain string }

func (f *scopeFlags) addTo(c *cobra.Command) {
	c.Flags().StringVar(&f.account, "account", "", "apply to deliveries to this account")
	c.Flags().StringVar(&f.domain, "domain", "", "apply to outbound mail to this remote domain")
}

// scope returns "all" or the queue name that the arguments or flags select. Exactly one scope must be given.
func (f *scopeFlags) scope(args []string) (string, error) {
	var scopes []string
	if f.account != "" {
		login, err := cli.ParseLogin(f.account)
		if err != nil {
			return "", err
		}
		scopes = append(scopes, "account/"+string(login))
	}
	if f.domain != "" {
		d, err := cli.ParseDomain(f.domain)
		if err != nil {
			return "", err
		}
		scopes = append(scopes, "out/"+string(d))
	}
	for _, arg := range args {
		if !strings.EqualFold(arg, "all") && !strings.HasPrefix(arg, "account/") && !strings.HasPrefix(arg, "out/") {
			return "", cli.Usagef("%q: use all, account/LOGIN or out/DOMAIN", arg)
		}
		if strings.EqualFold(arg, "all") {
			arg = "all"
		}
		scopes = append(scopes, arg)
	}
	if len(scopes) != 1 {
		return "", cli.Usagef("specify exactly one of all, account/LOGIN, out/DOMAIN, --account LOGIN or --domain DOMAIN")
	}
	return scopes[0], nil
}

func deliverySuspend(a *cli.App) *cobra.Command {
	var f scopeFlags
	var reason, duration string
	c := &cobra.Command{
		Use:   "suspend {all | account/LOGIN | out/DOMAIN}",
		Short: "Suspend delivery while still accepting mail",
		Long: `Suspend delivery of all mail (all), mail for one customer (account/LOGIN), or outbound
mail to one remote domain (out/DOMAIN). Mail is still accepted and queued, and still arrives
in mailboxes. To end the suspension, run "bsmtpd delivery resume".

--domain does not stop mail for a customer's domain. Suspend the customer, or use
"bsmtpd rule add suspend --domain DOMAIN".

` + pauseTableHelp,
		Example: `  bsmtpd delivery suspend all --reason "moving the racks" --for 2h
  bsmtpd delivery suspend --account jansen`,
		Args: cli.OptionalArgs("SCOPE"),
		RunE: func(c *cobra.Command, args []string) error {
			scope, err := f.scope(args)
			if err != nil {
				return err
			}
			s := wire.Suspension{Scope: scope, Reason: reason}
			if duration != "" {
				d, err := mail.ParseDuration(duration)
				if err != nil {
					return cli.Usagef("--for: %v", err)
				}
				s.Until = time.Now().Add(d)
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			var warnings []string
			if err := cl.CollectWarnings(&warnings).Suspend(c.Context(), s); err != nil {
				return err
			}
			defer notePauseTable(a)
			defer a.Warn(warnings...)
			return a.PrintResult(s, "delivery suspended for %s; to resume, run \"bsmtpd delivery resume %s\"", scope, scope)
		},
	}
	f.addTo(c)
	c.Flags().StringVar(&reason, "reason", "", "reason, visible to staff only")
	c.Flags().StringVar(&duration, "for", "", "resume automatically after this duration, such as 30m, 2h or 1d (default: never)")
	return c
}

func deliveryResume(a *cli.App) *cobra.Command {
	var f scopeFlags
	c := &cobra.Command{
		Use:     "resume {all | account/LOGIN | out/DOMAIN}",
		Short:   "Resume delivery",
		Example: "  bsmtpd delivery resume all",
		Args:    cli.OptionalArgs("SCOPE"),
		RunE: func(c *cobra.Command, args []string) error {
			scope, err := f.scope(args)
			if err != nil {
				return err
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			var warnings []string
			if err := cl.CollectWarnings(&warnings).Resume(c.Context(), scope); err != nil {
				return err
			}
			defer a.Warn(warnings...)
			return a.PrintResult(map[string]string{"resumed": scope}, "delivery resumed for %s", scope)
		},
	}
	f.addTo(c)
	return c
}

func deliveryList(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "list",
		Short:   "List active suspensions",
		Example: "  bsmtpd delivery list",
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			suspensions, err := cl.Suspensions(c.Context())
			if err != nil {
				return err
			}
			list := cli.List[wire.Suspension]{
				Columns: []string{"SCOPE", "BY", "SINCE", "UNTIL", "REASON"},
				Row: func(t *output.Table, s wire.Suspension) {
					t.Row(s.Scope, s.By, output.Timestamp(s.At), output.Timestamp(s.Until), s.Reason)
				},
				Empty: "nothing is suspended",
			}
			return list.PrintSlice(a, suspensions)
		}),
	}
}

func deliverySources(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "sources [SOFTWARE]",
		Short: "Show the source IPs and how customers can allowlist them",
		Long: `Show the IP addresses that bsmtpd delivers from, with example configurations that allow
them on a customer's mail server or firewall. SOFTWARE selects one example, such as
postfix, exim, exchange or nftables.`,
		Example: `  bsmtpd delivery sources
  bsmtpd delivery sources postfix`,
		Args: cli.OptionalArgs("SOFTWARE"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			s, err := cl.Sources(c.Context())
			if err != nil {
				return err
			}
			if len(s.Missing) > 0 {
				a.Note("incomplete list: the source IPs of node %s are unknown; set delivery.source_addresses on it, or retry when it is reachable", output.Sanitize(strings.Join(s.Missing, ", ")))
			}
			noSources := len(s.Addresses) == 0
			const noSourcesNote = "no source addresses are configured (delivery.source_addresses), so the operating system selects one"
			if len(args) == 1 {
				if noSources {
					return a.NoMatch(noSourcesNote)
				}
				var available []string
				for _, sn := range s.Snippets {
					if sn.For == args[0] {
						return a.PrintResult(sn, "%s", strings.TrimRight(sn.Text, "\n"))
					}
					available = append(available, sn.For)
				}
				return a.NoMatch("no configuration example for %q; available: %s", args[0], strings.Join(available, ", "))
			}
			if a.JSON() {
				return a.PrintJSON(s)
			}
			if noSources {
				a.Note(noSourcesNote)
			}
			for _, addr := range s.Addresses {
				a.Println(addr)
			}
			for _, announced := range s.Ahead {
				a.Printf("%s from %s\n", announced.Address, announced.From)
			}
			for _, sn := range s.Snippets {
				a.Printf("\n--- %s ---\n%s\n", sn.For, strings.TrimRight(sn.Text, "\n"))
			}
			return nil
		}),
	}
}

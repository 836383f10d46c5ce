package accountcmd

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

func accountInbox(a *cli.App) *cobra.Command {
	return cli.Group("inbox", "Manage links to emergency inboxes",
		`While a customer's server is down, the holder of a link can read the mail that waits for one
address, and send mail from that address. All mail is still delivered when the server returns.`,
		inboxAdd(a), inboxList(a), inboxRevoke(a))
}

func inboxAdd(a *cli.App) *cobra.Command {
	var request wire.InboxLinkRequest
	var days string
	c := &cobra.Command{
		Use:   "add LOGIN [ADDRESS]",
		Short: "Create a link for one address, or for all addresses with waiting mail",
		Long: fmt.Sprintf(`Create a link to the emergency inbox of an address whose mail is pushed. The link is shown
only once; pass it on by phone or chat. Its last part is a code that can also be typed at /inbox
in the portal. The customer is notified of links that they did not create themselves.
While the account's contact address has a link, no login links are sent to that address.

With --waiting, print CSV with a new link for each of up to %d addresses with waiting mail.
Addresses without a link come first, so repeating the command covers the rest. Earlier links
stay valid.`, wire.MaxInboxLinksPerRequest),
		Example: `  bsmtpd account inbox add jansen kees@jansen.example
  bsmtpd account inbox add jansen --waiting --days 7 > links.csv`,
		Args: loginAndEither("ADDRESS", "waiting", &request.Waiting),
		RunE: func(c *cobra.Command, args []string) (err error) {
			if request.Days, err = parseLinkDays(days); err != nil {
				return err
			}
			login, cl, err := a.AccountClient(args[0])
			if err != nil {
				return err
			}
			if !request.Waiting {
				request.Address = args[1]
			}
			created, err := cl.CreateInboxLinks(c.Context(), login, request)
			if err != nil {
				return err
			}
			if len(created.Links) == 0 {
				return a.NoMatch("no address of %s has waiting mail, so no links were created; name an address to create its link in advance", login)
			}
			if err := printNewInboxLinks(a, created, request.Waiting); err != nil {
				return err
			}
			noteNewInboxLinks(a, created)
			return nil
		},
	}
	c.Flags().BoolVar(&request.Waiting, "waiting", false, "create links for the addresses with waiting mail")
	c.Flags().StringVar(&days, "days", strconv.Itoa(wire.DefaultInboxLinkDays),
		fmt.Sprintf("`number` of days until the link expires, at most %d", wire.MaxInboxLinkDays))
	cli.AddReasonFlag(c, &request.Reason)
	return c
}

// parseLinkDays parses the value of --days. It also accepts the unit that duration flags require, as in 3d.
func parseLinkDays(text string) (int, error) {
	days, err := strconv.Atoi(strings.TrimSuffix(strings.ToLower(text), "d"))
	errInvalid := cli.Usagef("--days %q is not a valid number of days; use 1 to %d", text, wire.MaxInboxLinkDays)
	if err != nil {
		return 0, errInvalid
	}
	if days < 1 || days > wire.MaxInboxLinkDays {
		return 0, errInvalid
	}
	return days, nil
}

// loginAndEither requires LOGIN, and either a second argument or a Boolean flag.
func loginAndEither(argument, flag string, flagSet *bool) cobra.PositionalArgs {
	return func(c *cobra.Command, args []string) error {
		switch {
		case *flagSet && len(args) > 1:
			return cli.Usagef("specify %s or --%s, not both", argument, flag)
		case *flagSet:
			return cli.ExactArgs("LOGIN")(c, args)
		case len(args) == 1:
			return cli.Usagef("specify LOGIN, and then %s or --%s", argument, flag)
		}
		return cli.ExactArgs("LOGIN", argument)(c, args)
	}
}

// printNewInboxLinks prints new links. Without -o, it prints only the URL for one address, and CSV for waiting mail.
func printNewInboxLinks(a *cli.App, created wire.InboxLinksCreated, waiting bool) error {
	if a.JSON() {
		return a.PrintJSON(created)
	}
	if !waiting && !a.CSV() {
		_, err := fmt.Fprintln(a.Out, output.Sanitize(created.Links[0].URL))
		return err
	}
	columns := []string{"ADDRESS", "LINK", "EXPIRES", ">WAITING MESSAGES"}
	t := a.Table(columns...)
	if a.Output == "" {
		t = output.NewCSVTable(a.Out, columns...)
	}
	for _, link := range created.Links {
		t.Row(string(link.Address), link.URL, output.Timestamp(link.Expires), strconv.Itoa(link.Messages))
	}
	return t.Flush()
}

// noteNewInboxLinks reports on standard error how long new links are valid, what remains to do, and who was notified.
func noteNewInboxLinks(a *cli.App, created wire.InboxLinksCreated) {
	first := created.Links[0]
	a.Note("%s created, valid until %s; links are not shown again", output.Plural(len(created.Links), "link"), output.Timestamp(first.Expires))
	if created.Omitted > 0 {
		a.Note("still without a link: %s with waiting mail; repeat the command with another output file", output.Plural(created.Omitted, "address"))
	}
	if first.ByOwner {
		return
	}
	if len(created.Notified) == 0 {
		a.Note("the customer could not be notified by email; inform them yourself")
	}
	for _, address := range created.Notified {
		a.Note("a notice to the customer is queued for %s", output.Sanitize(string(address)))
	}
}

func inboxList(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "list LOGIN",
		Short:   "List an account's valid inbox links",
		Long:    "List an account's valid inbox links and their use. The links themselves cannot be shown again.",
		Example: "  bsmtpd account inbox list jansen",
		Args:    cli.ExactArgs("LOGIN"),
		RunE: a.WithAccount(func(c *cobra.Command, _ []string, cl *client.Client, login mail.Login) error {
			result, err := cl.InboxLinks(c.Context(), login)
			if err != nil {
				return err
			}
			list := cli.List[wire.InboxLink]{
				Columns: []string{"ID", "~ADDRESS", "CREATED", "BY", "EXPIRES", ">USES", "LAST USED"},
				Row: func(t *output.Table, link wire.InboxLink) {
					t.Row(link.ID, string(link.Address), output.Timestamp(link.Created), link.By, output.Timestamp(link.Expires),
						strconv.Itoa(link.Uses), output.Timestamp(link.LastUsed))
				},
				Empty: fmt.Sprintf("%s has no valid inbox links", login),
			}
			return list.PrintSlice(a, result.Links)
		}),
	}
}

func inboxRevoke(a *cli.App) *cobra.Command {
	var selection wire.InboxLinkSelection
	c := &cobra.Command{
		Use:   "revoke LOGIN [ID|ADDRESS]",
		Short: "Revoke inbox links",
		Long: `Revoke one link by its ID, all links of an address, or all links of the account. Their holders
lose access immediately. "bsmtpd account inbox list" shows the IDs.`,
		Example: `  bsmtpd account inbox revoke jansen kees@jansen.example
  bsmtpd account inbox revoke jansen --all`,
		Args: loginAndEither("ID|ADDRESS", "all", &selection.All),
		RunE: a.WithAccount(func(c *cobra.Command, args []string, cl *client.Client, login mail.Login) error {
			switch {
			case selection.All:
			case strings.Contains(args[1], "@"):
				selection.Address = args[1]
			default:
				selection.ID = args[1]
			}
			result, err := cl.RevokeInboxLinks(c.Context(), login, selection)
			if err != nil {
				return err
			}
			return a.PrintResult(result, "%s revoked", output.Plural(result.Revoked, "link"))
		}),
	}
	c.Flags().BoolVar(&selection.All, "all", false, "revoke all links of the account")
	return c
}

package accountcmd

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
)

// RecipientsCommand returns "bsmtpd recipients".
func RecipientsCommand(a *cli.App) *cobra.Command {
	return cli.Group("recipients", "Manage recipient lists and recipient verification", `By default, the spam filter verifies recipients by a callout to the customer's server, if
that server is online. It caches the results and rejects unknown recipients. For a server
without login events, use "bsmtpd domain set DOMAIN --recipients when-reachable".

The customer or an operator can also keep a list of valid recipients. A listed address is
never rejected as unknown. That guarantee does not cover subaddresses: if info is listed,
the customer's server still decides whether info+shop exists. The list can be synced from
Active Directory or another LDAP server; see "bsmtpd recipients ldap".

To reject all addresses that are not on the list, even if the spam filter is off, run
"bsmtpd domain set DOMAIN --recipients listed".`,
		recipientsList(a), recipientsShow(a), recipientsAdd(a), recipientsRemove(a), recipientsImport(a), recipientsExport(a), recipientsReset(a), recipientsLDAP(a))
}

func recipientsList(a *cli.App) *cobra.Command {
	var listedOnly, namesOnly bool
	c := &cobra.Command{
		Use:     "list DOMAIN",
		Short:   "List a domain's listed and cached recipients",
		Example: "  bsmtpd recipients list jansen.example",
		Args:    cli.ExactArgs("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error {
			return listRecipients(a, c, args[0], listedOnly, namesOnly)
		},
	}
	c.Flags().BoolVar(&listedOnly, "listed", false, "show only addresses on the recipient list")
	c.Flags().BoolVarP(&namesOnly, "quiet", "q", false, "print addresses only")
	return c
}

func recipientsExport(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "export DOMAIN",
		Short: "Export the recipient list in the import format",
		Example: `  bsmtpd recipients export jansen.example > jansen.txt
  bsmtpd recipients import jansen.example jansen.txt`,
		Args: cli.ExactArgs("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error { return listRecipients(a, c, args[0], true, true) },
	}
}

func listRecipients(a *cli.App, c *cobra.Command, domain string, listedOnly, namesOnly bool) error {
	name, cl, err := a.DomainClient(domain)
	if err != nil {
		return err
	}
	t := a.Table("ADDRESS", a.Label("STATUS", "KNOWN"), "LISTED", "SINCE", a.Label("CACHED UNTIL", "ASKED AGAIN"),
		a.Label("SERVER REPLY", "THE SERVER'S WORDS"))
	n := 0
	for r, err := range cl.Recipients(c.Context(), name, listedOnly, client.Page{}) {
		if err != nil {
			return err
		}
		n++
		switch {
		case a.JSON():
			if err := a.PrintJSON(r); err != nil {
				return err
			}
		case namesOnly:
			a.Println(r.Address)
		default:
			t.Row(string(r.Address), a.Label(strings.Replace(r.Standing, "unasked", "unverified", 1), r.Standing),
				output.YesNo(r.Listed), output.Timestamp(r.Since), output.Timestamp(r.Until), r.Words)
		}
	}
	if n == 0 && !a.JSON() {
		a.Note("no listed or cached recipients for %s", name)
	}
	if namesOnly {
		return nil
	}
	return t.Flush()
}

func recipientsShow(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "show DOMAIN|ADDRESS",
		Short: "Show the verification status of a domain or an address",
		Example: `  bsmtpd recipients show jansen.example
  bsmtpd recipients show piet@jansen.example`,
		Args: cli.ExactArgs("DOMAIN|ADDRESS"),
		RunE: func(c *cobra.Command, args []string) error {
			domain := args[0][strings.LastIndexByte(args[0], '@')+1:]
			name, cl, err := a.DomainClient(domain)
			if err != nil {
				return err
			}
			if domain != args[0] {
				r, err := cl.Recipient(c.Context(), name, args[0])
				if err != nil {
					return err
				}
				return showRecipient(a, r)
			}
			s, err := cl.RecipientsSummary(c.Context(), name)
			if err != nil {
				return err
			}
			return showRecipientSummary(a, s)
		},
	}
}

func showRecipient(a *cli.App, r wire.KnownRecipient) error {
	if a.JSON() {
		return a.PrintJSON(r)
	}
	now, p := time.Now(), a.Sheet()
	p.Line("address", string(r.Address))
	p.Line("known", map[string]string{"known": "yes, mail is accepted", "unknown": "no, mail is rejected because the customer's server has no such user"}[r.Standing])
	p.Line(p.Label("listed", "in the customer's list"), output.YesNo(r.Listed))
	if r.LDAP {
		p.Line("source", "LDAP directory")
	}
	p.Line("since", output.Since(now, r.Since))
	p.Line(p.Label("cached until", "asked again"), output.Timestamp(r.Until))
	p.Line(p.Label("server reply", "the server's words"), r.Words)
	return p.Flush()
}

func showRecipientSummary(a *cli.App, s wire.Recipients) error {
	if a.JSON() {
		return a.PrintJSON(s)
	}
	now, p := time.Now(), a.Sheet()
	p.Line("domain", string(s.Domain))
	p.Line("account", string(s.Login))
	if s.Listed > 0 {
		p.Line(p.Label("recipient list", "customer's list"), output.Plural(s.Listed, "address"))
		p.Line("changed", output.Since(now, s.Changed))
		p.Line("by", s.By)
	} else {
		p.Line(p.Label("recipient list", "customer's list"), "none; see \"bsmtpd recipients import\"")
	}
	if s.LDAP != nil {
		p.Line("LDAP", s.LDAP.URL)
		p.Line("LDAP sync", ldapOutcome(*s.LDAP))
	}
	p.Line("customer's server", cmp.Or(map[string]string{
		"takes-all": "accepts any address (catch-all), so recipients cannot be verified",
		"silent":    "cannot verify recipients: it rejects callouts, rejects all addresses or does not respond",
	}[s.Server], "no known problems with recipient verification"))
	p.Line("since", output.Since(now, s.Since))
	p.Line(p.Label("cached until", "asked again"), output.Timestamp(s.Until))
	p.Line(p.Label("server reply", "its words"), s.Words)
	if s.HarvestProtection {
		p.Line("harvest protection", "active: many unknown recipients were tried, so unverified ones are deferred")
	}
	return p.Flush()
}

// prependDomain inserts the DOMAIN argument if args starts with a full address, such as piet@jansen.example.
func prependDomain(args []string) []string {
	if _, domain, hasDomain := strings.Cut(args[0], "@"); hasDomain {
		return append([]string{domain}, args...)
	}
	return args
}

func recipientsAdd(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "add [DOMAIN] ADDRESS...",
		Short: "Add addresses to the recipient list",
		Example: `  bsmtpd recipients add piet@jansen.example
  bsmtpd recipients add jansen.example piet info`,
		Args: cli.OneOrMoreArgs("ADDRESS"),
		RunE: func(c *cobra.Command, args []string) error {
			if args = prependDomain(args); len(args) == 1 {
				return cli.Usagef("specify the addresses to add, or use \"bsmtpd recipients import\"")
			}
			return changeRecipients(a, c, args[0], wire.RecipientsPatch{Add: args[1:]})
		},
	}
}

func recipientsRemove(a *cli.App) *cobra.Command {
	var all bool
	c := &cobra.Command{
		Use:   "remove {DOMAIN --all | [DOMAIN] ADDRESS...}",
		Short: "Remove addresses from the recipient list",
		Example: `  bsmtpd recipients remove piet@jansen.example
  bsmtpd recipients remove jansen.example --all`,
		Args: cli.OneOrMoreArgs("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error {
			if args = prependDomain(args); all != (len(args) == 1) {
				return cli.Usagef("specify either the addresses to remove or --all")
			}
			if !all {
				return changeRecipients(a, c, args[0], wire.RecipientsPatch{Remove: args[1:]})
			}
			return replaceRecipients(a, c, args[0], nil)
		},
	}
	c.Flags().BoolVar(&all, "all", false, "remove the whole list, except the addresses from LDAP")
	return c
}

func recipientsReset(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "reset {DOMAIN | [DOMAIN] ADDRESS...}",
		Short: "Clear cached recipient verification results",
		Long: `Clear the cached verification results for some addresses or a whole domain. Each address
is verified again when mail next arrives for it. Use this when mail for a newly created
mailbox is still rejected. The recipient list is not changed.`,
		Example: `  bsmtpd recipients reset piet@jansen.example
  bsmtpd recipients reset jansen.example`,
		Args: cli.OneOrMoreArgs("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error {
			args = prependDomain(args)
			return changeRecipients(a, c, args[0], wire.RecipientsPatch{Reset: args[1:], ResetAll: len(args) == 1})
		},
	}
}

func changeRecipients(a *cli.App, c *cobra.Command, domain string, p wire.RecipientsPatch) error {
	name, cl, err := a.DomainClient(domain)
	if err != nil {
		return err
	}
	result, err := cl.ChangeRecipients(c.Context(), name, p)
	if err != nil {
		return err
	}
	defer a.Warn(result.NoEffect)
	switch {
	case p.ResetAll:
		return a.PrintResult(result, "%s: cleared all cached verification results", name)
	case len(p.Reset) > 0:
		if result.Reset == 0 {
			return a.PrintResult(result, "%s: no cached results to clear; addresses are verified when mail arrives", name)
		}
		text := fmt.Sprintf("%s: cleared the cached result for %s", name, output.Plural(result.Reset, "address"))
		if uncached := len(p.Reset) - result.Reset; uncached > 0 {
			text += fmt.Sprintf("; %s not cached", output.Plural(uncached, "address"))
		}
		return a.PrintResult(result, "%s", text)
	}
	return printListChange(a, name, result)
}

const emptyListEffect = "if the domain has recipients=listed, every address is accepted"

func printListChange(a *cli.App, name mail.Domain, result wire.RecipientsChanged) error {
	text := fmt.Sprintf("%s: %d added, %d removed, %d listed now", name, result.Added, result.Removed, result.Listed)
	if result.Listed == 0 {
		text += "; " + emptyListEffect
	}
	return a.PrintResult(result, "%s", text)
}

func replaceRecipients(a *cli.App, c *cobra.Command, domain string, addresses []string) error {
	name, cl, err := a.DomainClient(domain)
	if err != nil {
		return err
	}
	result, err := cl.PutRecipients(c.Context(), name, wire.RecipientsList{Addresses: append([]string{}, addresses...)})
	if err != nil {
		return err
	}
	defer a.Warn(result.NoEffect)
	if result.Listed == 0 {
		return a.PrintResult(result, "%s: recipient list removed; %s", name, emptyListEffect)
	}
	return a.PrintResult(result, "%s: the list now has %s (previously %d)", name, output.Plural(result.Listed, "address"), result.Removed)
}

func recipientsImport(a *cli.App) *cobra.Command {
	var dryRun bool
	c := &cobra.Command{
		Use:   "import DOMAIN FILE|-",
		Short: "Replace the recipient list with the addresses in a file",
		Long: `Replace a domain's recipient list with the addresses in a file, or on standard input if
FILE is "-". Addresses at other domains are ignored. The file can be a list of addresses
or local parts, a Postfix recipient or virtual table, a Dovecot passwd-file, LDIF, or an
export from Exchange or a spreadsheet. If any line cannot be parsed, it is reported and
the list is not changed.`,
		Example: `  bsmtpd recipients import jansen.example mailboxes.csv
  postmap -s hash:/etc/postfix/relay_recipients | bsmtpd recipients import jansen.example -`,
		Args: cli.ExactArgs("DOMAIN", "FILE"),
		RunE: func(c *cobra.Command, args []string) error {
			name, err := cli.ParseDomain(args[0])
			if err != nil {
				return err
			}
			in, err := a.Open(args[1])
			if err != nil {
				return err
			}
			defer in.Close()
			buffer := a.NewBuffer()
			defer buffer.Close()
			parsed, err := parseRecipients(in, buffer, name)
			for _, text := range parsed.notes {
				a.Note("%s: %s", args[1], output.Sanitize(text))
			}
			if parsed.rejected > 0 { // the notes identify the lines
				err = fmt.Errorf("%s rejected", output.Plural(parsed.rejected, "line"))
			}
			if err != nil {
				return fmt.Errorf("%s: %w; the list was not changed", args[1], err)
			}
			if parsed.otherDomains > 0 {
				a.Note("skipped %s in other domains", output.Plural(parsed.otherDomains, "address"))
			}
			if parsed.noAddress > 0 {
				a.Note("%s without an address; the first is line %d", output.Plural(parsed.noAddress, "line"), parsed.firstNoAddress)
			}
			if len(parsed.addresses) == 0 {
				return fmt.Errorf("%s contains no addresses in %s; the list was not changed", args[1], name)
			}
			if dryRun {
				return previewRecipients(c.Context(), a, name, &parsed)
			}
			return replaceRecipients(a, c, args[0], parsed.addresses)
		},
	}
	c.Flags().BoolVarP(&dryRun, "dry-run", "n", false, "show which addresses would be removed, without changing the list")
	return c
}

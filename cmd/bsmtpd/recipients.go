package main

import (
	"cmp"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func recipientsCommand(a *app) *cobra.Command {
	return group("recipients", "Manage recipient lists and recipient verification", `By default, the spam filter verifies recipients by a callout to the customer's server, if
that server is online. It caches the results and rejects unknown recipients.

The customer or an operator can also keep a list of valid recipients. A listed address is
never rejected as unknown. That guarantee does not cover subaddresses: if info is listed,
the customer's server still decides whether info+shop exists.

To reject all addresses that are not on the list, even if the spam filter is off, run
"bsmtpd domain set DOMAIN --recipients listed".`,
		recipientsList(a), recipientsShow(a), recipientsAdd(a), recipientsRemove(a), recipientsImport(a), recipientsExport(a), recipientsReset(a))
}

func recipientsList(a *app) *cobra.Command {
	var listed, names bool
	c := &cobra.Command{
		Use:     "list DOMAIN",
		Short:   "List a domain's listed and cached recipients",
		Example: "  bsmtpd recipients list jansen.example",
		Args:    exactly("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error {
			return a.listRecipients(c, args[0], listed, names)
		},
	}
	c.Flags().BoolVar(&listed, "listed", false, "show only addresses on the recipient list")
	c.Flags().BoolVarP(&names, "quiet", "q", false, "print addresses only")
	return c
}

func recipientsExport(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "export DOMAIN",
		Short: "Export the recipient list in the import format",
		Example: `  bsmtpd recipients export jansen.example > jansen.txt
  bsmtpd recipients import jansen.example jansen.txt`,
		Args: exactly("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error { return a.listRecipients(c, args[0], true, true) },
	}
}

func (a *app) listRecipients(c *cobra.Command, domain string, listed, names bool) error {
	name, err := parseDomain(domain)
	if err != nil {
		return err
	}
	cl, err := a.client()
	if err != nil {
		return err
	}
	t := a.table("ADDRESS", a.label("STATUS", "KNOWN"), "LISTED", "SINCE", a.label("CACHED UNTIL", "ASKED AGAIN"), a.label("SERVER REPLY", "THE SERVER'S WORDS"))
	n := 0
	for r, err := range cl.Recipients(c.Context(), name, listed, client.Page{}) {
		if err != nil {
			return err
		}
		n++
		switch {
		case a.json():
			if err := a.line(r); err != nil {
				return err
			}
		case names:
			fmt.Fprintln(a.out, r.Address)
		default:
			t.row(string(r.Address), a.label(strings.Replace(r.Standing, "unasked", "unverified", 1), r.Standing), yesNo(r.Listed), moment(r.Since), moment(r.Until), r.Words)
		}
	}
	if n == 0 && !a.json() {
		a.note("no listed or cached recipients for %s", name)
	}
	if names {
		return nil
	}
	return t.end()
}

func recipientsShow(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "show DOMAIN|ADDRESS",
		Short: "Show the verification status of a domain or an address",
		Example: `  bsmtpd recipients show jansen.example
  bsmtpd recipients show piet@jansen.example`,
		Args: exactly("DOMAIN|ADDRESS"),
		RunE: func(c *cobra.Command, args []string) error {
			domain := args[0][strings.LastIndexByte(args[0], '@')+1:]
			name, err := parseDomain(domain)
			if err != nil {
				return err
			}
			cl, err := a.client()
			if err != nil {
				return err
			}
			if domain != args[0] {
				r, err := cl.Recipient(c.Context(), name, args[0])
				if err != nil {
					return err
				}
				return a.showRecipient(r)
			}
			s, err := cl.RecipientsSummary(c.Context(), name)
			if err != nil {
				return err
			}
			return a.showRecipients(s)
		},
	}
}

func (a *app) showRecipient(r wire.KnownRecipient) error {
	if a.json() {
		return a.line(r)
	}
	now, p := time.Now(), a.sheet()
	p.line("address", string(r.Address))
	p.line("known", map[string]string{"known": "yes, mail is accepted", "unknown": "no, mail is rejected because the customer's server has no such user"}[r.Standing])
	p.line(p.label("listed", "in the customer's list"), yesNo(r.Listed))
	p.line("since", since(now, r.Since))
	p.line(p.label("cached until", "asked again"), moment(r.Until))
	p.line(p.label("server reply", "the server's words"), r.Words)
	return p.end()
}

func (a *app) showRecipients(s wire.Recipients) error {
	if a.json() {
		return a.line(s)
	}
	now, p := time.Now(), a.sheet()
	p.line("domain", string(s.Domain))
	p.line("account", string(s.Login))
	if s.Listed > 0 {
		p.line(p.label("recipient list", "customer's list"), plural(int64(s.Listed), "address"))
		p.line("changed", since(now, s.Changed))
		p.line("by", s.By)
	} else {
		p.line(p.label("recipient list", "customer's list"), "none; see \"bsmtpd recipients import\"")
	}
	p.line("customer's server", cmp.Or(map[string]string{
		"takes-all": "accepts any address (catch-all), so recipients cannot be verified",
		"silent":    "cannot verify recipients: it rejects callouts, rejects all addresses or does not respond",
	}[s.Server], "no known problems with recipient verification"))
	p.line("since", since(now, s.Since))
	p.line(p.label("cached until", "asked again"), moment(s.Until))
	p.line(p.label("server reply", "its words"), s.Words)
	return p.end()
}

// withDomain puts the domain first where addresses are named alone: piet@jansen.example.
func withDomain(args []string) []string {
	if _, domain, whole := strings.Cut(args[0], "@"); whole {
		return append([]string{domain}, args...)
	}
	return args
}

func recipientsAdd(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "add [DOMAIN] ADDRESS...",
		Short: "Add addresses to the recipient list",
		Example: `  bsmtpd recipients add piet@jansen.example
  bsmtpd recipients add jansen.example piet info`,
		Args: atLeast("ADDRESS"),
		RunE: func(c *cobra.Command, args []string) error {
			if args = withDomain(args); len(args) == 1 {
				return usagef("specify the addresses to add, or use \"bsmtpd recipients import\"")
			}
			return a.changeRecipients(c, args[0], wire.RecipientsPatch{Add: args[1:]})
		},
	}
}

func recipientsRemove(a *app) *cobra.Command {
	var all bool
	c := &cobra.Command{
		Use:   "remove {DOMAIN --all | [DOMAIN] ADDRESS...}",
		Short: "Remove addresses from the recipient list",
		Example: `  bsmtpd recipients remove piet@jansen.example
  bsmtpd recipients remove jansen.example --all`,
		Args: atLeast("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error {
			if args = withDomain(args); all != (len(args) == 1) {
				return usagef("specify either the addresses to remove or --all")
			}
			if !all {
				return a.changeRecipients(c, args[0], wire.RecipientsPatch{Remove: args[1:]})
			}
			return a.replaceRecipients(c, args[0], nil)
		},
	}
	c.Flags().BoolVar(&all, "all", false, "remove the whole list")
	return c
}

func recipientsReset(a *app) *cobra.Command {
	return &cobra.Command{
		Use:   "reset {DOMAIN | [DOMAIN] ADDRESS...}",
		Short: "Clear cached recipient verification results",
		Long: `Clear the cached verification results for some addresses or a whole domain. Each address
is verified again when mail next arrives for it. Use this when mail for a newly created
mailbox is still rejected. The recipient list is not changed.`,
		Example: `  bsmtpd recipients reset piet@jansen.example
  bsmtpd recipients reset jansen.example`,
		Args: atLeast("DOMAIN"),
		RunE: func(c *cobra.Command, args []string) error {
			args = withDomain(args)
			return a.changeRecipients(c, args[0], wire.RecipientsPatch{Reset: args[1:], ResetAll: len(args) == 1})
		},
	}
}

func (a *app) changeRecipients(c *cobra.Command, domain string, p wire.RecipientsPatch) error {
	name, err := parseDomain(domain)
	if err != nil {
		return err
	}
	cl, err := a.client()
	if err != nil {
		return err
	}
	done, err := cl.ChangeRecipients(c.Context(), name, p)
	if err != nil {
		return err
	}
	defer a.warnNoEffect(done.NoEffect)
	switch {
	case p.ResetAll:
		return a.say(done, "%s: cleared all cached verification results", name)
	case len(p.Reset) > 0:
		if done.Reset == 0 {
			return a.say(done, "%s: no cached results to clear; addresses are verified when mail arrives", name)
		}
		text := fmt.Sprintf("%s: cleared the cached result for %s", name, plural(int64(done.Reset), "address"))
		if unknown := len(p.Reset) - done.Reset; unknown > 0 {
			text += fmt.Sprintf("; %s not cached", plural(int64(unknown), "address"))
		}
		return a.say(done, "%s", text)
	}
	return a.sayListed(name, done)
}

const emptyListEffect = "if the domain has recipients=listed, every address is accepted"

func (a *app) sayListed(name mail.Domain, done wire.RecipientsChanged) error {
	text := fmt.Sprintf("%s: %d added, %d removed, %d listed now", name, done.Added, done.Removed, done.Listed)
	if done.Listed == 0 {
		text += "; " + emptyListEffect
	}
	return a.say(done, "%s", text)
}

func (a *app) replaceRecipients(c *cobra.Command, domain string, addresses []string) error {
	name, err := parseDomain(domain)
	if err != nil {
		return err
	}
	cl, err := a.client()
	if err != nil {
		return err
	}
	done, err := cl.PutRecipients(c.Context(), name, wire.RecipientsList{Addresses: append([]string{}, addresses...)})
	if err != nil {
		return err
	}
	defer a.warnNoEffect(done.NoEffect)
	if len(addresses) == 0 {
		return a.say(done, "%s: recipient list removed; %s", name, emptyListEffect)
	}
	return a.say(done, "%s: the list now has %s (previously %d)", name, plural(int64(done.Listed), "address"), done.Removed)
}

func recipientsImport(a *app) *cobra.Command {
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
		Args: exactly("DOMAIN", "FILE"),
		RunE: func(c *cobra.Command, args []string) error {
			name, err := parseDomain(args[0])
			if err != nil {
				return err
			}
			in, err := a.open(args[1])
			if err != nil {
				return err
			}
			defer in.Close()
			found, err := findRecipients(in, name)
			for _, text := range found.notes {
				a.note("%s: %s", args[1], harmless(text))
			}
			if found.refused > 0 { // the notes name them
				err = fmt.Errorf("%s rejected", plural(int64(found.refused), "line"))
			}
			if err != nil {
				return fmt.Errorf("%s: %w; the list was not changed", args[1], err)
			}
			if found.elsewhere > 0 {
				a.note("skipped %s in other domains", plural(int64(found.elsewhere), "address"))
			}
			if found.without > 0 {
				a.note("%s without an address; the first is line %d", plural(int64(found.without), "line"), found.first)
			}
			if len(found.addresses) == 0 {
				return fmt.Errorf("%s contains no addresses in %s; the list was not changed", args[1], name)
			}
			if dryRun {
				return a.previewRecipients(c.Context(), name, found.addresses)
			}
			return a.replaceRecipients(c, args[0], found.addresses)
		},
	}
	c.Flags().BoolVarP(&dryRun, "dry-run", "n", false, "show which addresses would be removed, without changing the list")
	return c
}

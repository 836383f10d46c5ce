package main

import (
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// listWords are how the two lists speak: "bsmtpd block" and "bsmtpd allow". whom and reason are
// those of their examples.
type listWords struct{ name, done, short, long, whom, reason string }

var (
	blockWords = listWords{wire.ListBlock, "blocked", "refuse mail from somebody",
		`Their mail is refused at the door. A customer's own entries count before the provider's,
unless those are --final.

For customers with the filter this is also mail that others send in their name, such as the
newsletters and invoices of a shop that a service sends: whom people see as the author (From)
counts, whoever has sent it.`, "spammer@example.net", "flood since 9:00"}
	allowWords = listWords{wire.ListAllow, "allowed", "take mail from somebody, whatever the filter thinks of it",
		`Anybody can write any sender's address: an entry about a sender or a domain counts only for
mail whose domain SPF or DKIM has proven. For customers with the filter the author, whom people
see (From), counts as well as the sender. Forbidden files, macros and viruses are never let
in by it: to get a kind of file, switch its setting off ("bsmtpd domain set --help").`, "friend@example.net", "his letters looked like spam"}
)

// neverAllowed is said to whoever looks at an allow list, or adds to it.
const neverAllowed = `This lets in no forbidden files, macros or viruses. What kinds of files a domain gets is one of
its settings, such as: bsmtpd domain set DOMAIN --windows-programs off`

// remind says what an allow list does not do.
func (a *app) remind(w listWords) {
	if w == allowWords && !a.json() {
		a.note(neverAllowed)
	}
}

const whomHelp = `WHOM is a sender (spammer@example.net), a domain with its subdomains (example.net or
@example.net), a client (192.0.2.1) or a network (192.0.2.0/24).`

func listCommand(a *app, w listWords) *cobra.Command {
	return group(w.name, w.short, w.long+"\n\n"+whomHelp, listAdd(a, w), listRemove(a, w), listList(a, w), listImport(a, w), listExport(a, w))
}

// ownerFlags say whose entries are meant.
type ownerFlags struct{ account, domain string }

func (f *ownerFlags) add(c *cobra.Command) {
	c.Flags().StringVar(&f.account, "account", "", "for the mail of this customer (default: for everybody's)")
	c.Flags().StringVar(&f.domain, "domain", "", "for the mail of this domain of a customer")
}

func (f *ownerFlags) filter(w listWords) (client.ListFilter, error) {
	login, err := parseLogin(f.account)
	if err != nil {
		return client.ListFilter{}, err
	}
	if f.domain != "" {
		if _, err := parseDomain(f.domain); err != nil {
			return client.ListFilter{}, err
		}
	}
	return client.ListFilter{Account: string(login), Domain: f.domain, List: w.name}, nil
}

// untilAfter reads --for.
func untilAfter(during string) (time.Time, error) {
	if during == "" {
		return time.Time{}, nil
	}
	d, err := mail.ParseDuration(during)
	if err != nil {
		return time.Time{}, usagef("--for: %v", err)
	}
	return time.Now().Add(d), nil
}

func listAdd(a *app, w listWords) *cobra.Command {
	var f ownerFlags
	var p wire.ListPut
	var during, queued string
	c := &cobra.Command{
		Use:   "add WHOM...",
		Short: w.short,
		Long:  w.long + "\n\n" + whomHelp,
		Example: fmt.Sprintf(`  bsmtpd %[1]s add %[2]s --reason "%[3]s" --for 24h
  bsmtpd %[1]s add 192.0.2.0/24 --account jansen`, w.name, w.whom, w.reason),
		Args: atLeast("WHOM"),
		RunE: func(c *cobra.Command, args []string) error {
			owner, err := f.filter(w)
			if err != nil {
				return err
			}
			p.List, p.Account, p.Domain = w.name, mail.Login(owner.Account), mail.Domain(owner.Domain)
			if p.Until, err = untilAfter(during); err != nil {
				return err
			}
			v, err := queuedVerb(queued)
			if err != nil {
				return err
			}
			cl, err := a.client()
			if err != nil {
				return err
			}
			for _, whom := range args {
				p.Whom = bareAddress(whom)
				done, err := cl.PutEntry(c.Context(), p)
				if err != nil {
					return err
				}
				if err := a.say(done, "%s", addedText(w, &done, p.DryRun)); err != nil {
					return err
				}
				if v.name == "" {
					continue
				}
				if err := a.actOnMailOf(c, v, &done.Entry, p.DryRun); err != nil {
					return err
				}
			}
			a.remind(w)
			return nil
		},
	}
	f.add(c)
	s := c.Flags()
	s.StringVar(&p.Reason, "reason", "", "why; shown to everybody who looks")
	s.StringVar(&during, "for", "", "end by itself after so long: 30m, 24h, 7d (default: never)")
	s.BoolVar(&p.Final, "final", false, "no customer's own entry changes it")
	s.BoolVar(&p.Sure, "sure", false, "also a customer of ours, or a very large network")
	s.BoolVarP(&p.DryRun, "dry-run", "n", false, "check it and count, and do nothing")
	if w == blockWords {
		s.StringVar(&queued, "queued", "", "what becomes of their mail that waits already: hold or remove (default: it is delivered); mailboxes are not changed")
		c.Example += "\n  bsmtpd block add spammer@example.net --reason flood --queued hold --dry-run"
	}
	return c
}

// queuedVerb reads --queued before anything is done.
func queuedVerb(said string) (verb, error) {
	var v verb
	switch said {
	case "":
		return v, nil
	case holdVerb.name:
		v = holdVerb
	case removeVerb.name:
		v = removeVerb
	default:
		return v, usagef("--queued %s: use hold or remove", said)
	}
	return v, nil
}

// actOnMailOf does to the mail that waits what a queue command does to what it finds.
func (a *app) actOnMailOf(c *cobra.Command, v verb, e *wire.ListEntry, dryRun bool) error {
	act := wire.Action{Action: v.name, DryRun: dryRun, Reason: strings.TrimSuffix("sender is blocked: "+e.Reason, ": "),
		Filter: &wire.Filter{Whom: e.Whom, Account: e.Account, Domain: string(e.Domain)}}
	if e.Account != "" { // the owner of the list entry does not name a mailbox
		act.Filter.Queue = "account/" + string(e.Account)
	}
	expected, err := a.expected(c, v, act)
	if err != nil {
		return err
	}
	var total wire.Progress
	if err := a.act(c, v, act, &total, expected); err != nil {
		return fmt.Errorf("%s is blocked, and the mail that waits could not be %s: %w", e.Whom, v.done, err)
	}
	err = a.acted(v, &total, dryRun)
	if errors.Is(err, errNothing) {
		return nil
	}
	if err == nil && v.name == holdVerb.name && !dryRun && !a.json() {
		flag, _ := checkClient(e.Whom)
		switch {
		case flag != "":
			flag = "--client " + flag
		case strings.Contains(e.Whom, "@"):
			flag = "--sender " + e.Whom
		default:
			flag = "--sender @" + e.Whom
		}
		a.note("they stay held when he is no longer blocked; then: bsmtpd queue release %s", flag)
	}
	return err
}

func addedText(w listWords, d *wire.ListDone, dryRun bool) string {
	is := "is"
	if dryRun {
		is = "would be"
	}
	text := fmt.Sprintf("%s %s %s%s", d.Entry.Whom, is, w.done, forWhom(&d.Entry))
	if !d.Entry.Until.IsZero() {
		text += " until " + moment(d.Entry.Until)
	}
	if d.Was != nil && d.Was.List != d.Entry.List {
		text += fmt.Sprintf("; before, the entry said %s", d.Was.List)
	}
	return text
}

func forWhom(e *wire.ListEntry) string {
	switch {
	case e.Domain != "":
		return " for domain " + string(e.Domain)
	case e.Account != "":
		return " for account " + string(e.Account)
	}
	return " for everybody"
}

func listRemove(a *app, w listWords) *cobra.Command {
	var f ownerFlags
	var why string
	c := &cobra.Command{
		Use:     "remove WHOM...",
		Short:   "remove entries",
		Example: fmt.Sprintf("  bsmtpd %s remove %s", w.name, w.whom),
		Args:    atLeast("WHOM"),
		RunE: func(c *cobra.Command, args []string) error {
			filter, err := f.filter(w)
			if err != nil {
				return err
			}
			cl, err := a.client()
			if err != nil {
				return err
			}
			for _, whom := range args {
				filter.Whom = bareAddress(whom)
				done, err := cl.RemoveEntry(c.Context(), filter, why)
				if mail.KindOf(err) == mail.NotFound && filter.Account+filter.Domain == "" {
					return fmt.Errorf("%w for everybody; a customer may have one: bsmtpd %s list %s --all", err, w.name, filter.Whom)
				}
				if err != nil {
					return err
				}
				if err := a.say(done, "%s is no longer %s%s", done.Entry.Whom, w.done, forWhom(&done.Entry)); err != nil {
					return err
				}
			}
			return nil
		},
	}
	f.add(c)
	c.Flags().StringVar(&why, "reason", "", "for the audit")
	return c
}

func listList(a *app, w listWords) *cobra.Command {
	var f ownerFlags
	var all bool
	c := &cobra.Command{
		Use:   "list [WHOM]",
		Short: "list who is " + w.done + ", or the entries that are about somebody",
		Example: fmt.Sprintf(`  bsmtpd %[1]s list
  bsmtpd %[1]s list anna@mail.example.net --all`, w.name),
		Args: atMost("WHOM"),
		RunE: func(c *cobra.Command, args []string) error {
			filter, err := f.filter(w)
			if err != nil {
				return err
			}
			if filter.All = all; len(args) == 1 {
				filter.Whom = bareAddress(args[0])
			}
			cl, err := a.client()
			if err != nil {
				return err
			}
			t, n := a.table("WHOM", "FOR", "BY", "SINCE", "UNTIL", "REASON"), 0
			for e, err := range cl.Entries(c.Context(), filter) {
				if err != nil {
					return errors.Join(t.end(), err)
				}
				n++
				if a.json() {
					if err := a.line(e); err != nil {
						return err
					}
					continue
				}
				whose := strings.TrimPrefix(strings.TrimPrefix(forWhom(&e), " for "), "account ")
				if e.Final {
					whose += " (final)"
				}
				t.row(e.Whom, whose, e.By, moment(e.At), moment(e.Until), e.Reason)
			}
			if n == 0 && !all && filter.Account+filter.Domain == "" {
				return a.nothing("nobody is %s for everybody's mail; with --all those of customers are listed, too", w.done)
			}
			if n == 0 {
				return a.nothing("nobody is %s", w.done)
			}
			err = t.end()
			a.remind(w)
			return err
		},
	}
	f.add(c)
	c.Flags().BoolVar(&all, "all", false, "the entries of all customers, too")
	return c
}

func listImport(a *app, w listWords) *cobra.Command {
	var f ownerFlags
	var p wire.ListPut
	c := &cobra.Command{
		Use:   "import FILE|-",
		Short: "add entries from a file",
		Long: `Read entries from a file, or from standard input for "-". It may be a table with the columns
whom, list, account, domain, final, reason, until, of which only whom must be there; what
"bsmtpd ` + w.name + ` list -o json" writes; or plain lines, as people keep them and as access maps of
Postfix and Sendmail, SpamAssassin's whitelist_from and blacklist_from, and lists of networks
look. An entry without an action is ` + w.done + `.
Actions that neither block nor allow, such as FILTER or WARN, are reported and not imported.
A reason follows the action or a #.`,
		Example: fmt.Sprintf("  bsmtpd %s import /etc/postfix/sender_access --dry-run", w.name),
		Args:    exactly("FILE"),
		RunE: func(c *cobra.Command, args []string) error {
			filter, err := f.filter(w)
			if err != nil {
				return err
			}
			in, err := a.open(args[0])
			if err != nil {
				return err
			}
			defer in.Close()
			cl, err := a.client()
			if err != nil {
				return err
			}
			last, err := cl.ImportEntries(c.Context(), in, args[0], filter, p, func(p wire.Progress) {
				for _, text := range p.Errors {
					a.note("bsmtpd: %s", harmless(text))
				}
			})
			if err != nil {
				return fmt.Errorf("%s: %w", args[0], err)
			}
			last.Errors = nil
			if err := a.say(last, "%s", importText("entry", last)); err != nil {
				return err
			}
			a.remind(w)
			if last.Failed > 0 {
				return fmt.Errorf("%s: %s not imported", args[0], plural(last.Failed, "record"))
			}
			return nil
		},
	}
	f.add(c)
	s := c.Flags()
	s.StringVar(&p.Reason, "reason", "", "why, for lines that do not say it")
	s.BoolVar(&p.Sure, "sure", false, "also customers of ours, and very large networks")
	s.BoolVarP(&p.DryRun, "dry-run", "n", false, "write nothing, and tell what would happen")
	return c
}

func listExport(a *app, w listWords) *cobra.Command {
	var f ownerFlags
	var all bool
	c := &cobra.Command{
		Use:     "export",
		Short:   "write entries to standard output, as a table in CSV",
		Example: fmt.Sprintf("  bsmtpd %[1]s export --all > %[1]s.csv", w.name),
		Args:    exactly(),
		RunE: func(c *cobra.Command, _ []string) error {
			filter, err := f.filter(w)
			if err != nil {
				return err
			}
			filter.All = all
			cl, err := a.client()
			if err != nil {
				return err
			}
			return cl.ExportEntries(c.Context(), a.out, filter)
		},
	}
	f.add(c)
	c.Flags().BoolVar(&all, "all", false, "the entries of all customers, too")
	return c
}

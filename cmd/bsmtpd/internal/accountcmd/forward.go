package accountcmd

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

// ForwardCommand returns "bsmtpd forward".
func ForwardCommand(a *cli.App) *cobra.Command {
	return cli.Group("forward", "Manage mail forwarding", "",
		forwardAdd(a), forwardList(a), forwardResume(a), forwardRemove(a), forwardImport(a), forwardExport(a))
}

func forwardAdd(a *cli.App) *cobra.Command {
	var to []string
	var keep bool
	var kind string
	c := &cobra.Command{
		Use:   "add ADDRESS|@DOMAIN --to ADDRESS|@DOMAIN...",
		Short: "Forward mail for an address or a whole domain",
		Long: `Forward mail for a customer's address to other addresses, replacing any existing forward
for it. A forward for @DOMAIN applies to every address in the domain that has no forward
of its own. The customer's filter settings apply first, and suspected spam is not
forwarded.

If the address has a user mailbox, a forward with --keep stops for destinations outside
the account while that mailbox is disabled, removed or without the address. In the last two
cases, exports and account moves omit these destinations. To restart them for a new mailbox,
remove the forward and add it again.

A destination whose mailbox has lost the address stays skipped, even if you repeat it here.
See "bsmtpd forward resume".

--kind says who else can change the forward:

  provider  nobody (the default, except for an existing group)
  group     the account's owner; all destinations must be in the account
  user      the user of the mailbox; it applies to the mail that reaches the mailbox`,
		Example: `  bsmtpd forward add info@jansen.example --to jan@elsewhere.example --keep
  bsmtpd forward add @jansen.example --to @other.example
  bsmtpd forward add jansen@provider.example --to jan@elsewhere.example`,
		Args: cli.ExactArgs("ADDRESS"),
		RunE: func(c *cobra.Command, args []string) error {
			if len(to) == 0 {
				return cli.Usagef("specify a destination with --to ADDRESS")
			}
			cl, err := a.Client()
			if err != nil {
				return err
			}
			f := wire.PutForward{Keep: keep, Kind: kind}
			for _, dest := range to {
				f.To = append(f.To, mail.Address(dest))
			}
			warning, err := cl.Forward(c.Context(), args[0], f)
			if err != nil {
				return err
			}
			if warning != "" {
				a.Note("%s", output.Sanitize(warning))
			}
			suffix := ""
			if keep {
				suffix = "; the customer keeps a copy"
			}
			return a.PrintResult(map[string]any{"from": args[0], "to": to, "keep": keep}, "mail for %s is now forwarded to %s%s", args[0], strings.Join(to, ", "), suffix)
		},
	}
	c.Flags().StringSliceVar(&to, "to", nil, "comma-separated destinations; @DOMAIN keeps the local part (repeatable)")
	c.Flags().BoolVar(&keep, "keep", false, "also deliver a copy to the customer")
	c.Flags().StringVar(&kind, "kind", "", "kind of forward: provider, group or user")
	return c
}

func forwardResume(a *cli.App) *cobra.Command {
	var to []string
	var kind string
	c := &cobra.Command{
		Use:   "resume ADDRESS|@DOMAIN --to ADDRESS...",
		Short: "Resume skipped destinations of a group or forward",
		Long: `A group or forward skips a destination once its mailbox is removed or loses the address,
so that the next owner of the address does not get that mail. This command delivers to
the destination again, once the address has a new owner. Removing the destination from
the forward and adding it again has the same effect, and also works for a catch-all.`,
		Example: "  bsmtpd forward resume payroll@firm.example --to bob@firm.example",
		Args:    cli.ExactArgs("ADDRESS"),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			if len(to) == 0 {
				return cli.Usagef("specify a destination with --to ADDRESS")
			}
			req := wire.ResumeForward{Kind: kind}
			for _, dest := range to {
				req.To = append(req.To, mail.Address(dest))
			}
			result, err := cl.ResumeForward(c.Context(), args[0], req)
			if err != nil {
				return err
			}
			var texts []string
			if len(result.Resumed) > 0 {
				texts = append(texts, fmt.Sprintf("%s includes %s again", args[0], joinDestinations(result.Resumed, ", ")))
			}
			if len(result.Unchanged) > 0 {
				texts = append(texts, "not skipped, so nothing to resume: "+joinDestinations(result.Unchanged, ", "))
			}
			return a.PrintResult(result, "%s", output.Sanitize(strings.Join(texts, "; ")))
		}),
	}
	c.Flags().StringSliceVar(&to, "to", nil, "comma-separated destinations to resume (repeatable)")
	c.Flags().StringVar(&kind, "kind", "", "kind of forward, if the address has two: provider, group or user")
	return c
}

func forwardList(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:     "list [LOGIN]",
		Short:   "List all forwards, or those of an account or a mailbox",
		Example: "  bsmtpd forward list jansen",
		Args:    cobra.MaximumNArgs(1),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			const advice = `add one with "bsmtpd forward add ADDRESS --to ADDRESS"`
			var paused []wire.Forward
			defer func() {
				for _, f := range paused {
					a.Note("%s", output.Sanitize("the forward of "+string(f.From)+" is "+f.DescribePause()))
				}
			}()
			list := cli.List[wire.Forward]{
				Columns: []string{"~FROM", "~TO", a.Label("KEEP COPY", "KEPT"), "ADDED", "BY", "KIND", "~STOPPED"},
				Row: func(t *output.Table, f wire.Forward) {
					t.Row(append(forwardCells(f, ", "), output.Timestamp(f.Added), f.By, f.Kind, joinDestinations(f.Stopped, ", "))...)
					if f.PausedMailbox != "" {
						paused = append(paused, f)
					}
				},
				Empty: "there are no forwards; " + advice,
			}
			if len(args) == 0 {
				return list.Print(a, cl.AllForwards(c.Context()))
			}
			login, cl, err := a.AccountClient(args[0])
			if err != nil {
				return err
			}
			list.Empty = fmt.Sprintf("account %s has no forwards; %s", login, advice)
			return list.Print(a, cl.Forwards(c.Context(), login, client.Page{}))
		}),
	}
}

func forwardRemove(a *cli.App) *cobra.Command {
	var kind string
	c := &cobra.Command{
		Use:     "remove ADDRESS|@DOMAIN...",
		Short:   "Stop forwarding an address or a domain",
		Example: "  bsmtpd forward remove info@jansen.example",
		Args:    cobra.MinimumNArgs(1),
		RunE: a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) error {
			for _, from := range args {
				if err := cl.RemoveForwardOfKind(c.Context(), from, kind); err != nil {
					return err
				}
				text := "mail for " + from + " is no longer forwarded"
				if m, _ := cli.FindMailbox(c.Context(), cl, from); len(m.Forwards) > 0 { // most addresses have no mailbox
					text = "forward removed; the mailbox has others:"
					for _, f := range m.Forwards {
						text += " " + output.Sanitize(f.Describe()) + "."
					}
				}
				if err := a.PrintResult(map[string]string{"removed": from}, "%s", text); err != nil {
					return err
				}
			}
			return nil
		}),
	}
	c.Flags().StringVar(&kind, "kind", "", "remove only this kind: provider, group or user (default: the user's only if there is no other)")
	return c
}

func joinDestinations(list []mail.Address, separator string) string {
	to := make([]string, len(list))
	for i := range to {
		to[i] = string(list[i])
	}
	return strings.Join(to, separator)
}

// forwardCells returns a forward's source, its destinations joined by separator, and whether it keeps a copy.
func forwardCells(f wire.Forward, separator string) []string {
	keepCopy := "no"
	if f.Keep && !f.KeepStopped {
		keepCopy = "yes"
	}
	return []string{string(f.From), joinDestinations(f.To, separator), keepCopy}
}

func forwardImport(a *cli.App) *cobra.Command {
	var dryRun bool
	spec := importSpec{noun: "forward",
		upload: func(cl *client.Client, ctx context.Context, file io.Reader, _, name string, dryRun bool, onProgress func(wire.Progress)) (wire.Progress, error) {
			return cl.ImportForwards(ctx, file, name, dryRun, onProgress)
		}}
	c := &cobra.Command{
		Use:   "import FILE|-",
		Short: "Add or replace forwards from a CSV file",
		Long: `Add or replace forwards from a CSV file, or from standard input if FILE is "-". A header
row names the columns:

  from    a customer's address, or @DOMAIN
  to      the destinations, separated by spaces or commas
  keep    yes to also deliver a copy to the customer; without this column, an existing
          forward keeps its setting
  kind    optional: provider, group or user, as for "bsmtpd forward add"
  active  optional: 0 or no to skip the row

The rows of one address are merged, and replace its forward. A destination that equals the
address keeps a copy. An address without another destination is a mailbox, and is skipped.

PostfixAdmin's alias table has the columns address and goto instead of from and to. Its
forwards keep a copy only if goto lists the address. Vacation replies are not imported.

Forwards that are not in the file stay. An invalid row is reported with its line number,
the other rows are imported, and the exit code is 1.`,
		Example: `  bsmtpd forward import forwards.csv --dry-run
  bsmtpd forward import forwards.csv
  mysql --batch postfix -e 'SELECT * FROM alias' | bsmtpd forward import -`,
		Args: cli.ExactArgs("FILE"),
		RunE: func(c *cobra.Command, args []string) error {
			return importFile(a, c, spec, "csv", args[0], dryRun)
		},
	}
	c.Flags().BoolVarP(&dryRun, "dry-run", "n", false, "show the changes without applying them")
	return c
}

func forwardExport(a *cli.App) *cobra.Command {
	return &cobra.Command{
		Use:   "export",
		Short: "Export the forwards of all accounts to standard output as CSV",
		Long: `Export the forwards of all accounts to standard output as CSV.

The file omits skipped destinations, which would get mail on another server, and forwards
that have no other destination. Each omission is reported on standard error. Importing
the file into this server changes nothing.`,
		Example: "  bsmtpd forward export > forwards.csv",
		Args:    cli.ExactArgs(),
		RunE: a.WithClient(func(c *cobra.Command, _ []string, cl *client.Client) error {
			out := textfile.NewWriter(a.Out)
			if err := out.Write([]string{"from", "to", "keep", "kind"}); err != nil {
				return err
			}
			for f, err := range cl.AllForwards(c.Context()) {
				if len(f.Orphaned) > 0 { // an import into another cluster would restart them
					for _, note := range omissionNotes(f) {
						a.Note("%s", output.Sanitize(note))
					}
					f.To = slices.DeleteFunc(f.To, func(to mail.Address) bool { return slices.Contains(f.Orphaned, to) })
				}
				if len(f.Stopped) > len(f.Orphaned) && f.Kind != wire.ForwardGroup {
					a.Note("mailbox %s is disabled; its stopped forward is exported, and would apply to a new mailbox", output.Sanitize(string(f.From)))
				}
				if err == nil && len(f.To) > 0 {
					err = out.Write(append(forwardCells(f, " "), f.Kind))
				}
				if err != nil {
					return err
				}
			}
			return out.Flush()
		}),
	}
}

// omissionNotes describes what an export omits of a forward, and the effect on a server that imports it.
func omissionNotes(f wire.Forward) (notes []string) {
	copies := slices.DeleteFunc(slices.Clone(f.Orphaned), func(to mail.Address) bool { return slices.Contains(f.Skipped, to) })
	if len(copies) > 0 {
		notes = append(notes, fmt.Sprintf("omitted the stopped copies of %s to %s", f.From, joinDestinations(copies, ", ")))
	}
	if len(f.Skipped) == 0 {
		return notes
	}
	notes = append(notes, fmt.Sprintf("omitted the skipped destinations of %s: %s", f.From, joinDestinations(f.Skipped, ", ")))
	if len(f.Orphaned) == len(f.To) {
		notes = append(notes, fmt.Sprintf("warning: %s is not exported, because no destination is left; on another server, "+
			"its mail goes to its mailbox, the domain's catch-all or the customer's server, if there is one", f.From))
	}
	return notes
}

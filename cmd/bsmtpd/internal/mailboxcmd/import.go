// Package mailboxcmd implements "bsmtpd mailbox import", "bsmtpd mailbox export" and the files of "bsmtpd queue export".
// The commands read and write the files themselves, through package mailfile, so the server
// needs no access to them.
package mailboxcmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/mailfile"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/spool/folders"
)

// importOptions holds the flags of "mailbox import".
type importOptions struct {
	maildir, parent, uidlFormat         string
	mbox                                []string
	merge, dryRun, reimport, reuseXUIDL bool
	guessXUIDL                          bool // --reuse-xuidl is not specified
}

// ImportCommand returns "bsmtpd mailbox import".
func ImportCommand(a *cli.App) *cobra.Command {
	var o importOptions
	c := &cobra.Command{
		Use:   "import LOGIN",
		Short: "Import a Maildir or mbox files into a mailbox",
		Long: `Import a user's mail from another server, with its folders, flags and dates. Dovecot's UIDs
and UIDLs are kept, so that mail clients do not download everything again. The files are only
read, and the old server may keep running. Start with --dry-run: it warns about UIDs and UIDLs
that cannot be kept, and a repeated import does not restore them.

Repeat the command to resume it, or to pick up new mail, flag changes and moves from the old
server. No message is imported twice. If a message cannot be read, the others are imported and
the exit code is 1.

Mail that a later run adds gets a new UID if its folder has meanwhile received other mail here.`,
		Example: `  bsmtpd mailbox import jansen --maildir /home/jansen/Maildir --dry-run
  bsmtpd mailbox import anna@school.example --maildir /var/vmail/school.example/anna
  bsmtpd mailbox import jansen --mbox /var/mail/jansen --mbox /home/jansen/mail
  bsmtpd mailbox import jansen --maildir /home/anna/Maildir --merge --folder Anna`,
		Args: cli.ExactArgs("LOGIN"),
		RunE: func(c *cobra.Command, args []string) error {
			if o.guessXUIDL = !c.Flags().Changed("reuse-xuidl"); o.guessXUIDL {
				o.reuseXUIDL = len(o.mbox) > 0
			}
			return o.run(c.Context(), a, args[0])
		},
	}
	f := c.Flags()
	f.StringVar(&o.maildir, "maildir", "", "the user's Maildir `DIR`")
	f.StringArrayVar(&o.mbox, "mbox", nil, "`PATH` of the inbox file or of the directory of folders; repeat it to give both")
	f.BoolVar(&o.merge, "merge", false, "import even if the account already has another user's imported mail")
	f.StringVar(&o.parent, "folder", "", "import the inbox as folder `NAME`, and the other folders below it")
	f.BoolVar(&o.dryRun, "dry-run", false, "report the result, warnings and exceeded limits, but import nothing")
	f.BoolVar(&o.reimport, "reimport", false, "also import messages that were imported before and then deleted here")
	f.StringVar(&o.uidlFormat, "uidl-format", mailfile.DefaultUIDLFormat, "Dovecot's pop3_uidl_format")
	f.BoolVar(&o.reuseXUIDL, "reuse-xuidl", false, "take UIDLs from X-UIDL headers, like Dovecot's pop3_reuse_xuidl (default true for --mbox)")
	return c
}

func (o *importOptions) openSource() (mailfile.Source, error) {
	format, err := mailfile.ParseUIDLFormat(o.uidlFormat)
	if err != nil {
		return nil, cli.Usagef("--uidl-format: %v", err)
	}
	opts := mailfile.Options{UIDLFormat: format, ReuseXUIDL: o.reuseXUIDL, GuessXUIDL: o.guessXUIDL}
	switch {
	case (o.maildir == "") == (len(o.mbox) == 0):
		return nil, cli.Usagef("specify either --maildir or --mbox")
	case o.maildir != "":
		return mailfile.OpenMaildir(o.maildir, opts)
	}
	return mailfile.OpenMbox(o.mbox, opts)
}

func (o *importOptions) run(ctx context.Context, a *cli.App, account string) error {
	o.parent = folders.NormalizeName(o.parent)
	source, err := o.openSource()
	if err != nil {
		return err
	}
	defer source.Close()
	login, cl, err := a.AccountClient(account)
	if err != nil {
		return err
	}
	im := &importer{importOptions: o, app: a, client: cl, login: login, source: source, noted: map[string]bool{}}
	im.result = importResult{Account: string(login), DryRun: o.dryRun}
	err = im.run(ctx)
	if err != nil && im.started {
		return fmt.Errorf("the import stopped after %s: %w\nrepeat the command to resume it", output.Plural(im.result.Imported, "message"), err)
	}
	if err != nil {
		return err
	}
	return im.report()
}

// importResult is the output of "mailbox import".
type importResult struct {
	Account  string   `json:"account"`
	DryRun   bool     `json:"dry_run,omitempty"`
	Folders  int      `json:"folders"`
	Imported int      `json:"imported"`
	Bytes    int64    `json:"bytes"`
	Present  int      `json:"already_imported"`
	Updated  int      `json:"updated"`      // of Present: flags changed or moved
	Deleted  int      `json:"deleted_here"` // imported before and deleted since
	NewUIDs  int      `json:"new_uids"`     // of Imported: could not keep their UID
	Errors   []string `json:"errors,omitempty"`
	Warnings []string `json:"warnings,omitempty"`
}

// report prints the result. It returns an error if some mail was not imported.
func (im *importer) report() error {
	r, verb := &im.result, "imported"
	if r.DryRun {
		verb = "would import"
	}
	text := fmt.Sprintf("%s %s (%s) from %s into the mailbox of %s", verb, output.Plural(r.Imported, "message"), output.Size(r.Bytes), output.Plural(r.Folders, "folder"), r.Account)
	for _, line := range []struct {
		n    int
		text string
	}{
		{r.Present, "already imported"},
		{r.Updated, "with changed flags or a new folder"},
		{r.Deleted, "imported before and deleted here; --reimport restores them"},
		{r.NewUIDs, "with a new UID; IMAP clients download them again"},
	} {
		if line.n > 0 {
			text += "\n" + output.Plural(line.n, "message") + " " + line.text
		}
	}
	if err := im.app.PrintResult(r, "%s", text); err != nil || len(r.Errors) == 0 {
		return err
	}
	for _, problem := range r.Errors {
		im.app.Note("error: %s", output.Sanitize(problem))
	}
	return fmt.Errorf("some mail cannot be imported; fix the %s above and repeat the command", output.Plural(len(r.Errors), "error"))
}

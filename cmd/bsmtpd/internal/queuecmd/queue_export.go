package queuecmd

import (
	"bufio"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/mailboxcmd"
	"bsmtpd/internal/textfile"
)

func queueExport(a *cli.App) *cobra.Command {
	var f FilterFlags
	var req wire.Export
	c := &cobra.Command{
		Use:   "export {ID... | - | --account LOGIN | --recipient ADDRESS | ... | " + AllKeyword + "} {--maildir DIR | --mbox DIR}",
		Short: "Export messages with their envelopes as a Maildir or an mbox file",
		Long: `Export the messages that "bsmtpd queue search" finds, including held mail, mail in mailboxes
and the mail of disabled accounts. The messages do not change. Only operators can export,
and the audit log records it.

The directory must be empty or not exist. All messages go into one inbox; with --mbox, that
is the file DIR/inbox. To keep a mailbox's folders and flags, use "bsmtpd mailbox export".

Each message starts with its envelope: Return-Path, and Delivered-To, X-Original-To and
X-Envelope-To for each recipient in its queue. With --recipient or --domain, the envelope
names only the matching recipients. A message in several queues is exported once for each;
QUEUE:ID selects one copy. "-" reads up to 10,000 IDs from standard input.

Quarantined mail, held viruses and the trash are exported only by ID or with their --state.
Warnings count the mail that was left out, and say how to select it.

Exit code 3 means that nothing matched, and 1 that the export lacks a selected message.`,
		Example: `  bsmtpd queue export --account jansen --maildir /srv/export/jansen
  bsmtpd queue export --account jansen --state quarantine --maildir /srv/export/jansen-spam
  bsmtpd queue export --recipient anna@jansen.example --reason "request for access" --mbox /srv/export/anna`,
	}
	f.addTo(c)
	c.Flags().StringVar(&req.Reason, "reason", "", "reason to record in the audit log")
	exporter := mailboxcmd.NewExporter(a, c)
	c.RunE = a.WithClient(func(c *cobra.Command, args []string, cl *client.Client) (err error) {
		if req.Filter, err = f.Filter(a); err != nil {
			return err
		}
		switch {
		case slices.Equal(args, []string{AllKeyword}):
			req.All = true
		case f.IsEmpty() == (len(args) == 0):
			return cli.Usagef("select messages either by ID, or with flags such as --account LOGIN, or with %s", AllKeyword)
		case slices.Equal(args, []string{"-"}):
			lines := bufio.NewScanner(textfile.NewDecoder(a.In))
			for lines.Scan() {
				fields := strings.Fields(lines.Text())
				req.IDs = append(req.IDs, fields[:min(1, len(fields))]...)
			}
			if err := lines.Err(); err != nil {
				return err
			}
			if len(req.IDs) == 0 {
				return a.NoMatch("no matching messages")
			}
		default:
			req.IDs = args
		}
		return exporter.ExportQueue(c.Context(), cl, req)
	})
	return c
}

package mailboxcmd

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"path/filepath"

	"github.com/spf13/cobra"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/mailfile"
	"bsmtpd/cmd/bsmtpd/internal/output"
	"bsmtpd/mail"
	"bsmtpd/spool/folders"
)

// ExportCommand returns "bsmtpd mailbox export".
func ExportCommand(a *cli.App) *cobra.Command {
	var maildir, mbox string
	c := &cobra.Command{
		Use:   "export LOGIN",
		Short: "Export an account's mailbox as a Maildir or as mbox files",
		Long: `Export all folders with their flags, dates, UIDs and UIDLs, in a form that Dovecot can serve
and "bsmtpd mailbox import" can read. The directory must be empty or not exist. Queued, held and
quarantined mail is not exported.`,
		Example: `  bsmtpd mailbox export jansen --maildir /srv/export/jansen
  bsmtpd mailbox export jansen --mbox /srv/export/jansen`,
		Args: cli.ExactArgs("LOGIN"),
		RunE: func(c *cobra.Command, args []string) error {
			if (maildir == "") == (mbox == "") {
				return cli.Usagef("specify either --maildir or --mbox")
			}
			login, cl, err := a.AccountClient(args[0])
			if err != nil {
				return err
			}
			ex := &exporter{app: a, client: cl, login: login, result: exportResult{Account: string(login), Path: cmp.Or(maildir, mbox)}}
			return ex.run(c.Context(), mbox != "")
		},
	}
	c.Flags().StringVar(&maildir, "maildir", "", "create a Maildir in `DIR`")
	c.Flags().StringVar(&mbox, "mbox", "", "create an mbox file for each folder in `DIR`")
	return c
}

// exporter runs one "mailbox export" command.
type exporter struct {
	app    *cli.App
	client *client.Client
	login  mail.Login
	result exportResult
}

// exportResult is the output of "mailbox export".
type exportResult struct {
	Account  string   `json:"account"`
	Path     string   `json:"path"`
	Folders  int      `json:"folders"`
	Exported int      `json:"exported"`
	Bytes    int64    `json:"bytes"`
	Missed   int      `json:"missed"` // moved or deleted during the export
	Warnings []string `json:"warnings,omitempty"`
}

func (ex *exporter) run(ctx context.Context, mbox bool) error {
	destination, err := filepath.Abs(ex.result.Path)
	if err == nil {
		err = ex.client.StartMailboxExport(ctx, ex.login, destination)
	}
	if err != nil {
		return err
	}
	index, err := ex.client.MailboxIndex(ctx, ex.login)
	if err != nil {
		return err
	}
	var names []string
	var listed []*mailfile.Folder
	var total int64
	for _, f := range index.Folders { // list everything first, so that a message that moves later is reported
		folder, err := ex.list(ctx, f)
		if err != nil {
			return fmt.Errorf("folder %q: %w", f.Name, err)
		}
		names, listed, total = append(names, f.Name), append(listed, folder), total+int64(len(folder.Messages))
	}
	r := &ex.result
	w, err := mailfile.Create(r.Path, mbox, names)
	if err != nil {
		return err
	}
	defer w.Close()
	meter := ex.app.Meter("messages exported")
	defer meter.Stop()
	for i, f := range listed {
		err := w.WriteFolder(f, func(m *mailfile.Message) ([]byte, error) {
			data, err := download(ctx, ex.client, client.MailRef{Login: ex.login, Folder: index.Folders[i].ID, UID: int64(m.UID)})
			if data == nil {
				r.Missed++
			} else {
				r.Exported, r.Bytes = r.Exported+1, r.Bytes+int64(len(data))
			}
			meter.Show(int64(r.Exported), total)
			return data, err
		})
		if err != nil {
			return fmt.Errorf("the export in %s is incomplete: folder %q: %w", r.Path, f.Name, err)
		}
	}
	meter.Stop()
	r.Folders, r.Warnings = len(listed), append(r.Warnings, w.Warnings...)
	if err := w.Finish(); err != nil {
		return fmt.Errorf("the export in %s is incomplete: %w", r.Path, err)
	}
	return ex.report(&index)
}

// list returns a folder with its messages.
func (ex *exporter) list(ctx context.Context, f wire.IndexedFolder) (*mailfile.Folder, error) {
	out := &mailfile.Folder{Name: f.Name, UIDValidity: f.UIDValidity, UIDNext: f.UIDNext, Subscribed: f.Subscribed}
	unlisted := 0
	for e, err := range ex.client.FolderIndex(ctx, ex.login, f.ID) {
		m := &mailfile.Message{UID: e.UID, Date: e.Date}
		if err == nil {
			m.Flags, err = folders.ParseFlags(e.Flags)
		}
		if err != nil {
			return nil, err
		}
		if f.Name == folders.InboxName || e.AutoFiled && f.Name == string(folders.Junk) {
			m.UIDL = e.UIDL
		} else if e.AutoFiled {
			unlisted++
		}
		out.Messages, out.UIDNext = append(out.Messages, m), max(out.UIDNext, e.UID+1)
	}
	if unlisted > 0 {
		ex.result.Warnings = append(ex.result.Warnings, fmt.Sprintf("after an import, POP3 will not list %s that the filter filed in folder %q, because it is not named Junk",
			count(unlisted, "message"), f.Name))
	}
	return out, nil
}

func (ex *exporter) report(index *wire.MailboxIndex) error {
	r := &ex.result
	if index.Queued > 0 {
		r.Warnings = append(r.Warnings, "not exported: "+count(int(index.Queued), "message")+" in the account's queue")
	}
	if index.Held > 0 {
		r.Warnings = append(r.Warnings, "not exported: "+count(int(index.Held), "message")+" on hold")
	}
	ex.app.Warn(r.Warnings...)
	err := ex.app.PrintResult(r, "exported %s (%s) in %s to %s", count(r.Exported, "message"), output.Size(r.Bytes), count(r.Folders, "folder"), r.Path)
	if err == nil && r.Missed > 0 {
		err = fmt.Errorf("the export lacks %s that the customer moved or deleted meanwhile; repeat it", count(r.Missed, "message"))
	}
	return err
}

// download returns a message, or nil if it no longer exists.
func download(ctx context.Context, cl *client.Client, place client.MailRef) ([]byte, error) {
	body, err := cl.MailSource(ctx, place)
	if mail.KindOf(err) == mail.NotFound {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	defer body.Close()
	return io.ReadAll(body)
}

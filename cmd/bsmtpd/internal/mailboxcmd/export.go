package mailboxcmd

import (
	"context"
	"fmt"
	"io"
	"iter"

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
	c := &cobra.Command{
		Use:   "export LOGIN",
		Short: "Export an account's mailbox as a Maildir or as mbox files",
		Long: `Export all folders with their flags, dates, UIDs and UIDLs, in a form that Dovecot can serve
and "bsmtpd mailbox import" can read. The directory must be empty or not exist. Queued, held and
quarantined mail is not exported; use "bsmtpd queue export" for that.`,
		Example: `  bsmtpd mailbox export jansen --maildir /srv/export/jansen
  bsmtpd mailbox export jansen --mbox /srv/export/jansen`,
		Args: cli.ExactArgs("LOGIN"),
	}
	ex := NewExporter(a, c)
	c.RunE = func(c *cobra.Command, args []string) error { return ex.exportMailbox(c.Context(), args[0]) }
	return c
}

func (ex *Exporter) exportMailbox(ctx context.Context, account string) error {
	destination, err := ex.destination()
	if err != nil {
		return err
	}
	login, cl, err := ex.app.AccountClient(account)
	if err != nil {
		return err
	}
	if err := cl.StartMailboxExport(ctx, login, destination); err != nil {
		return err
	}
	index, err := cl.MailboxIndex(ctx, login)
	if err != nil {
		return err
	}
	var listed []*mailfile.Folder
	total := 0
	for _, f := range index.Folders { // list everything first, so that a message that moves later is reported
		folder, err := ex.list(f, cl.FolderIndex(ctx, login, f.ID))
		if err != nil {
			return fmt.Errorf("folder %q: %w", f.Name, err)
		}
		listed = append(listed, folder)
		total += len(folder.Messages)
	}
	r := &ex.result
	r.Account, r.Queued, r.Held = string(login), index.Queued, index.Held
	if r.Queued > 0 {
		ex.warnf("not exported: %s in the account's queue; use: bsmtpd queue export --queue account/%s --maildir DIR", output.Plural(r.Queued, "message"), login)
	}
	if r.Held > 0 {
		ex.warnf("not exported: %s on hold; to export the mailbox with them, use: bsmtpd queue export --queue mailbox/%s --maildir DIR",
			output.Plural(r.Held, "message"), login)
	}
	w, err := mailfile.Create(r.Path, ex.mbox != "")
	if err != nil {
		return err
	}
	defer w.Close()
	return ex.write(w, total, listed, func(i int) mailfile.Messages {
		return func(write mailfile.WriteFunc) error {
			for _, m := range listed[i].Messages {
				data, err := download(ctx, cl, client.MailRef{Login: login, Folder: index.Folders[i].ID, UID: int64(m.UID)})
				if err == nil && data != nil {
					err = write(m, data)
				}
				if err != nil {
					return err
				}
			}
			return nil
		}
	})
}

// list returns a folder with its messages.
func (ex *Exporter) list(f wire.IndexedFolder, entries iter.Seq2[wire.IndexedMessage, error]) (*mailfile.Folder, error) {
	out := &mailfile.Folder{Name: f.Name, UIDValidity: f.UIDValidity, UIDNext: f.UIDNext, Subscribed: f.Subscribed}
	unlisted := 0
	for e, err := range entries {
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
		ex.warnf("after an import, POP3 will not list %s that the filter filed in folder %q, because it is not named Junk",
			output.Plural(unlisted, "message"), f.Name)
	}
	return out, nil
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

package mailboxcmd

import (
	"cmp"
	"fmt"
	"path/filepath"

	"github.com/spf13/cobra"

	"bsmtpd/cmd/bsmtpd/internal/cli"
	"bsmtpd/cmd/bsmtpd/internal/mailfile"
	"bsmtpd/cmd/bsmtpd/internal/output"
)

// Exporter writes the files of "mailbox export" and "queue export", shows the progress and prints the result.
type Exporter struct {
	app           *cli.App
	maildir, mbox string // the flags
	result        exportResult
}

// exportResult is the output of an export.
type exportResult struct {
	Account  string   `json:"account,omitempty"`
	Path     string   `json:"path"`
	Folders  int      `json:"folders"`
	Exported int      `json:"exported"`
	Bytes    int64    `json:"bytes"`
	Missed   int      `json:"missed"`           // selected, but gone or unreadable
	Queued   int64    `json:"queued,omitempty"` // omitted by "mailbox export"
	Held     int64    `json:"held,omitempty"`   // likewise
	Warnings []string `json:"warnings,omitempty"`
}

// NewExporter returns an Exporter, and adds the flags for its destination to c.
func NewExporter(a *cli.App, c *cobra.Command) *Exporter {
	ex := &Exporter{app: a}
	c.Flags().StringVar(&ex.maildir, "maildir", "", "create a Maildir in `DIR`")
	c.Flags().StringVar(&ex.mbox, "mbox", "", "create an mbox file for each folder in `DIR`")
	return ex
}

// destination checks the flags, and returns the absolute path for the audit log.
func (ex *Exporter) destination() (string, error) {
	if (ex.maildir == "") == (ex.mbox == "") {
		return "", cli.Usagef("specify either --maildir or --mbox")
	}
	ex.result.Path = cmp.Or(ex.maildir, ex.mbox)
	return filepath.Abs(ex.result.Path)
}

func (ex *Exporter) warnf(format string, args ...any) {
	ex.result.Warnings = append(ex.result.Warnings, fmt.Sprintf(format, args...))
}

// write writes the folders and prints the result. It fails unless they yield the total number of messages.
func (ex *Exporter) write(w *mailfile.Writer, total int, folders []*mailfile.Folder, messages func(folder int) mailfile.Messages) error {
	r := &ex.result
	meter := ex.app.Meter("messages exported")
	w.OnMessage = func(size int) {
		r.Exported++
		r.Bytes += int64(size)
		meter.Show(int64(r.Exported), int64(total))
	}
	err := w.Write(folders, messages)
	meter.Stop()
	r.Folders = len(folders)
	r.Missed = max(0, total-r.Exported)
	r.Warnings = append(r.Warnings, w.Warnings...)
	ex.app.Warn(r.Warnings...)
	if err != nil {
		return fmt.Errorf("the export in %s is incomplete: %w", r.Path, err)
	}
	err = ex.app.PrintResult(r, "exported %s (%s) in %s to %s",
		output.Plural(r.Exported, "message"), output.Size(r.Bytes), output.Plural(r.Folders, "folder"), r.Path)
	if err == nil && r.Missed > 0 {
		err = fmt.Errorf("the export lacks %s that could not be read, or were delivered, moved or deleted meanwhile; repeat it in a new directory",
			output.Plural(r.Missed, "message"))
	}
	return err
}

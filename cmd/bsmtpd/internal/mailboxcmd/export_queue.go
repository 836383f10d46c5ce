package mailboxcmd

import (
	"context"
	"io"
	"iter"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/cmd/bsmtpd/internal/mailfile"
	"bsmtpd/spool/folders"
)

// ExportQueue writes the messages that req selects to a new inbox.
func (ex *Exporter) ExportQueue(ctx context.Context, cl *client.Client, req wire.Export) (err error) {
	if req.Path, err = ex.destination(); err != nil {
		return err
	}
	w, err := mailfile.Create(ex.result.Path, ex.mbox != "")
	if err != nil {
		return err
	}
	defer w.Close()
	next, stop := iter.Pull2(cl.ExportMessages(ctx, req))
	defer stop()
	summary, err, ok := next()
	if !ok {
		return io.ErrUnexpectedEOF
	}
	if err != nil {
		return err
	}
	for _, text := range summary.Omitted {
		ex.warnf("not exported: %s", text)
	}
	for _, id := range summary.Missing {
		ex.warnf("not exported: message %s is not in the queue", id)
	}
	if summary.Total == 0 {
		ex.app.Warn(ex.result.Warnings...)
		return ex.app.NoMatch("no matching messages")
	}
	inbox := &mailfile.Folder{Name: folders.InboxName, UIDValidity: uint32(time.Now().Unix()), UIDNext: uint32(summary.Total) + 1}
	return ex.write(w, summary.Total+len(summary.Missing), []*mailfile.Folder{inbox}, func(int) mailfile.Messages { return ex.assemble(next) })
}

// assemble yields the messages in the lines that next returns. It skips the unreadable ones with a warning.
func (ex *Exporter) assemble(next func() (wire.ExportLine, error, bool)) mailfile.Messages {
	return func(write mailfile.WriteFunc) error {
		var data []byte
		for uid := uint32(1); ; {
			line, err, ok := next()
			if err != nil || !ok {
				return err
			}
			data = append(data, line.Data...)
			if line.ID == "" {
				continue
			}
			if line.Error != "" {
				ex.warnf("not exported: %s: %s", line.ID, line.Error)
			} else if err := write(&mailfile.Message{UID: uid, Date: line.Arrived}, data); err != nil {
				return err
			}
			data = data[:0]
			uid++
		}
	}
}

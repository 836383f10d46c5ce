package web

import (
	"net/http"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/historyview"
	"bsmtpd/api/wire"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

// exportWriteTimeout applies to each write of an export. The search between two writes has no time limit.
const exportWriteTimeout = time.Minute

// WantsCSV reports whether the user pressed the export button of a search form.
func (req *Request) WantsCSV() bool { return req.Query("format") == "csv" }

// ExportHistory streams all history entries that match f as a CSV download. It returns an error only if nothing has
// been sent. A later error aborts the connection, so that the browser reports a failed download.
func (req *Request) ExportHistory(f wire.HistoryFilter) error {
	out := &csvDownload{w: req.Writer, rc: http.NewResponseController(req.Writer), name: "history-" + time.Now().In(req.Site.Zone).Format(time.DateOnly) + ".csv"}
	out.rc.SetWriteDeadline(time.Time{})
	defer out.renewDeadline()
	w := textfile.NewWriter(out)
	err := req.writeHistory(w, f)
	if err == nil || !out.started {
		return err
	}
	if req.Ctx.Err() == nil {
		req.Site.Log.Warn("history export is incomplete", "user", req.Me.Name, "error", err)
	}
	// A reverse proxy that uses HTTP/1.0 cannot detect the abort, so the file reports it too.
	w.Write([]string{req.Text("history.export-failed")})
	w.Flush()
	out.renewDeadline()
	out.rc.Flush()
	panic(http.ErrAbortHandler)
}

func (req *Request) writeHistory(w *textfile.Writer, f wire.HistoryFilter) error {
	if err := w.Write(historyview.CSVHeader("account", "direction")); err != nil {
		return err
	}
	formatDelay := func(d time.Duration) string { return mail.FormatDuration(max(0, d).Truncate(time.Second)) }
	for r, err := range req.API.History(req.Ctx, f, client.Page{}) {
		if err != nil {
			return err
		}
		if req.AsOf != nil {
			break
		}
		direction := "inbound"
		if r.Sent {
			direction = "outbound"
		}
		cells := historyview.CSVRow(&r, req.Site.Zone, formatDelay, string(r.Account), direction)
		for i := range cells {
			cells[i] = Sanitize(cells[i])
		}
		if err := w.Write(cells); err != nil {
			return err
		}
	}
	if req.AsOf != nil { // unlike a page, a file has no warning about stale data
		return mail.Fail(mail.Unavailable, "this node's history may be out of date; export it when the other nodes are reachable")
	}
	return w.Flush()
}

// csvDownload sends a CSV file. It sets the headers at the first write, so that an earlier error can still be shown
// as a page.
type csvDownload struct {
	w       http.ResponseWriter
	rc      *http.ResponseController
	name    string
	started bool
}

func (d *csvDownload) renewDeadline() { d.rc.SetWriteDeadline(time.Now().Add(exportWriteTimeout)) }

func (d *csvDownload) Write(b []byte) (int, error) {
	d.renewDeadline()
	defer d.rc.SetWriteDeadline(time.Time{})
	if !d.started {
		d.started = true
		d.w.Header().Set("Content-Type", "text/csv; charset=utf-8")
		d.w.Header().Set("Content-Disposition", wire.DownloadDisposition(d.name))
		if _, err := d.w.Write([]byte(byteOrderMark)); err != nil {
			return 0, err
		}
	}
	return d.w.Write(b)
}

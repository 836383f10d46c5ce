package filter

import (
	"context"
	"errors"
	"slices"
	"strings"

	"bsmtpd/filter/attachment"
	"bsmtpd/filter/attachment/worker"
	"bsmtpd/filter/policy"
	"bsmtpd/mail/mimeparse"
)

// files finds what recipients may not want, in attachments and in what lies in them: programs,
// macros, and what nobody can look into (F9, F10).
func (l *look) files(ctx context.Context) {
	if !slices.ContainsFunc(l.views, hasFiles) {
		return
	}
	var found []attachment.Finding
	blind := false
	report, err := l.f.cells.Look(ctx, func(look func(worker.File) error) error {
		found = nil
		open := func(f worker.File) error {
			err := look(f)
			if errors.Is(err, worker.ErrBlind) { // the names of the other files tell something still
				blind = true
				return nil
			}
			return err
		}
		for i := range l.views {
			more, err := l.attached(mimeparse.Mode(i), open)
			if found = append(found, more...); err != nil {
				return err
			}
		}
		return nil
	})
	if l.err != nil {
		return
	}
	for _, f := range append(found, report.Findings...) {
		file := strings.Join(f.Path, policy.Within)
		one := policy.Finding{Stage: "files", Class: policy.HasFile, Setting: string(f.Class), File: file, Note: file + " " + f.What}
		if !slices.Contains(l.found, one) {
			l.finds(one)
		}
	}
	// Even a recipient who accepts unreadable files has not accepted what lies beyond a limit.
	if slices.ContainsFunc(report.Findings, func(f attachment.Finding) bool { return f.Limit }) {
		l.finds(policy.Finding{Stage: "files", Class: policy.Uninspected, Hides: policy.HiddenFiles,
			Note: "attachments exceed an inspection limit and may contain a file type that the recipient does not accept"})
	}
	if l.trial != nil {
		l.trial.memory = report.Memory
	}
	if blind { // on this machine: the sender could come again for ever
		l.finds(policy.Finding{Stage: "files", Class: policy.Unscanned, Hides: policy.HiddenFiles, Note: "attachments cannot be inspected on this server"})
	}
	if err != nil {
		if ctx.Err() == nil {
			l.f.deps.Log.Error("attachment inspection failed; message deferred", "error", err)
		}
		l.finds(policy.Finding{Stage: "files", Class: policy.Decided, Asks: policy.Defer, Note: "attachment inspection failed temporarily: " + err.Error()})
	}
}

// hasFiles reports whether a message has more than texts that people read.
func hasFiles(v mimeparse.Summary) bool {
	return len(v.Parts) == mimeparse.MaxSummaryParts || slices.ContainsFunc(v.Parts, func(p mimeparse.PartInfo) bool {
		switch p.Kind {
		case mimeparse.Multipart:
			return false
		case mimeparse.Outside:
			return len(p.Names) > 0
		}
		return len(p.Names) > 0 || p.Disposition == "attachment" || p.Type != "text/plain" && p.Type != "text/html"
	})
}

// attached finds what the names and beginnings of attachments tell, and has those opened of which
// that is not all.
func (l *look) attached(how mimeparse.Mode, open func(worker.File) error) (found []attachment.Finding, err error) {
	m, outlines := mimeparse.Open(l.text.Open(), how), l.views[how].Parts
	for n, p := 0, m.Next(); p != nil; n, p = n+1, m.Next() {
		a := attachment.Attachment{Names: p.Names(), Type: p.Type}
		if p.Kind == mimeparse.Multipart || len(a.Names) == 0 && (p.IsText() || p.Kind != mimeparse.Leaf) {
			continue
		}
		more, deeper := attachment.Glance(a, p.Peek(attachment.Head))
		if found = append(found, more...); !deeper {
			continue
		}
		var size int64
		if n < len(outlines) {
			size = outlines[n].Size // in base64: somewhat more than it will be
		}
		if err := open(worker.File{Attachment: a, Size: size, Content: p}); err != nil {
			return found, err
		}
	}
	if err := m.Err(); err != nil {
		l.err = err // the message, not a cell
	}
	return found, nil
}

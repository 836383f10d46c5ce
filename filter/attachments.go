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

// checkAttachments adds findings for attachments, and files nested in them, that recipients may block: executables,
// macros and files that cannot be inspected (guarantees F9, F10).
func (sc *messageScan) checkAttachments(ctx context.Context) {
	if !slices.ContainsFunc(sc.views, hasAttachments) {
		return
	}
	var findings []attachment.Finding
	unavailable := false
	report, err := sc.filter.workers.Inspect(ctx, func(submit func(worker.File) error) error {
		findings = nil
		inspect := func(f worker.File) error {
			err := submit(f)
			if errors.Is(err, worker.ErrUnavailable) { // the remaining files can still be classified by name
				unavailable = true
				return nil
			}
			return err
		}
		for i := range sc.views {
			more, err := sc.walkAttachments(mimeparse.Mode(i), inspect)
			if findings = append(findings, more...); err != nil {
				return err
			}
		}
		return nil
	})
	if sc.err != nil {
		return
	}
	for _, f := range append(findings, report.Findings...) {
		file := strings.Join(f.Path, policy.PathSeparator)
		finding := policy.Finding{Stage: "files", Class: policy.HasFile, Setting: string(f.Class), File: file, Note: file + " " + f.Description}
		if !slices.Contains(sc.findings, finding) {
			sc.addFinding(finding)
		}
	}
	// Even a recipient who accepts unreadable files has not accepted what lies beyond a limit.
	if slices.ContainsFunc(report.Findings, func(f attachment.Finding) bool { return f.Limit }) {
		sc.addFinding(policy.Finding{Stage: "files", Class: policy.Uninspected, Hides: policy.HiddenFiles,
			Note: "attachments exceed an inspection limit and may contain a file type that the recipient does not accept"})
	}
	if sc.dryRun != nil {
		sc.dryRun.workerMemory = report.PeakMemory
	}
	if unavailable { // a lasting condition of this machine, so deferring would not help
		sc.addFinding(policy.Finding{Stage: "files", Class: policy.Unscanned, Hides: policy.HiddenFiles, Note: "attachments cannot be inspected on this server"})
	}
	if err != nil {
		if ctx.Err() == nil {
			sc.filter.deps.Log.Error("attachment inspection failed; message deferred", "error", err)
		}
		sc.addFinding(policy.Finding{Stage: "files", Class: policy.Forced, Action: policy.Defer, Cause: policy.CauseTempFailure,
			Note: "attachment inspection failed temporarily: " + err.Error()})
	}
}

// hasAttachments reports whether a message may contain anything other than body text.
func hasAttachments(v mimeparse.Summary) bool {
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

// walkAttachments classifies each attachment by its name and first bytes, and calls inspect for those whose content
// must also be examined.
func (sc *messageScan) walkAttachments(mode mimeparse.Mode, inspect func(worker.File) error) (findings []attachment.Finding, err error) {
	m, outlines := mimeparse.Open(sc.msg.Open(), mode), sc.views[mode].Parts
	mayTruncate, original := sc.isReport(), originalTracker{}
	for n, p := 0, m.Next(); p != nil; n, p = n+1, m.Next() {
		a := attachment.Attachment{Names: p.Names(), Type: p.Type}
		a.Returned = mayTruncate && original.contains(p, a.Names)
		for n < len(outlines) && outlines[n].Depth > p.Depth { // the parts of a message that was inspected as a whole
			n++
		}
		if p.Kind == mimeparse.Multipart || len(a.Names) == 0 && (p.IsText() || p.Kind == mimeparse.Outside) {
			continue
		}
		head := p.PeekSource(attachment.HeadSize)
		more, needsInspection := attachment.Classify(a, head)
		if p.Kind == mimeparse.NestedMessage { // its parts follow, unless it is read here
			needsInspection = attachment.IsDisguisedAsMessage(a, head)
		}
		if findings = append(findings, more...); !needsInspection {
			continue
		}
		if err := inspect(worker.File{Attachment: a, Size: encodedSize(outlines, n), Content: p.Source()}); err != nil {
			return findings, err
		}
	}
	if err := m.Err(); err != nil {
		sc.err = err // a failure to read the message, not of a worker
	}
	return findings, nil
}

// encodedSize returns the size of parts[n] and the parts nested in it, which is somewhat larger than their content.
// It returns 0 for a part beyond the summary.
func encodedSize(parts []mimeparse.PartInfo, n int) (size int64) {
	for i := n; i < len(parts) && (i == n || parts[i].Depth > parts[n].Depth); i++ {
		size += parts[i].Size
	}
	return size
}

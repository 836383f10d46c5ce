package filtering

import (
	"context"
	"errors"
	"fmt"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/api/endpoint"
	"bsmtpd/filter/lists"
	"bsmtpd/internal/command"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

// ListImportQuery holds the query parameters of an allowlist or blocklist import.
type ListImportQuery struct {
	ListOwner
	List   string `query:"list" enum:"block,allow" doc:"list for lines that do not specify one; defaults to block"`
	Reason string `query:"reason" maxLength:"500" doc:"reason for lines that do not specify one; customers see those on their lists"`
	DryRun bool   `query:"dry_run" doc:"report the changes without applying them"`
	Force  bool   `query:"sure" doc:"force: also import entries that block a customer or are very broad"`
	Name   string `query:"name" maxLength:"255" doc:"file name to use in error messages"`
}

func (h *ListHandler) importEntries(ctx context.Context, in *ListImportQuery) (*huma.StreamResponse, error) {
	k, err := h.listKey(endpoint.CallerOf(ctx), in.Account, in.Domain, "")
	if err != nil {
		return nil, err
	}
	defaults := lists.Entry{Account: k.Account, Domain: k.Domain, Allow: in.List == "allow", Reason: in.Reason}
	return h.Streams.ImportBuffered(ctx, &endpoint.ImportQuery{DryRun: in.DryRun, Name: in.Name}, func(p *endpoint.Reporter, file *endpoint.ImportedFile) error {
		imp := &entryImporter{Reporter: p, h: h, ctx: ctx, file: file, force: in.Force, reasons: map[string]string{}}
		for line, err := range lists.ReadFile(file.Open(), defaults, nil) {
			if err := file.CheckLength(err); err != nil {
				return err
			}
			if err != nil || imp.setOwner(&line.Entry) != nil {
				continue
			}
			if err := file.Conflicts.Add(line.Number, entryAssignment(&line.Entry)); err != nil {
				return err
			}
		}
		for line, err := range lists.ReadFile(file.Open(), defaults, file.WarnTo(p)) {
			imp.Seen++
			var lineErr *textfile.Error
			switch {
			case errors.As(err, &lineErr):
				err = imp.reject(lineErr.Line, lineErr.Err)
			case err == nil:
				err = imp.add(line)
			}
			if err != nil {
				return err
			}
		}
		return imp.commit()
	})
}

// entryImporter writes entries in batches.
type entryImporter struct {
	*endpoint.Reporter
	h       *ListHandler
	ctx     context.Context
	file    *endpoint.ImportedFile
	force   bool
	batch   []lists.Line
	reasons map[string]string // of the entries in batch
}

// entryAssignment describes an entry. Lines that differ only in their reasons do not conflict.
func entryAssignment(e *lists.Entry) endpoint.Assignment {
	key := e.Key().String()
	if e.Domain != "" { // a domain's former account may have entries for it too
		key += " of account " + string(e.Account)
	}
	return endpoint.Assignment{Key: key, Value: fmt.Sprintf("%t %t %d", e.Allow, e.Final, e.Until)}
}

// setOwner completes the entry's account and domain, and checks that the caller may change that list.
func (imp *entryImporter) setOwner(e *lists.Entry) error {
	k, err := imp.h.listKey(endpoint.CallerOf(imp.ctx), string(e.Account), string(e.Domain), e.Pattern)
	e.Account, e.Domain = k.Account, k.Domain
	return err
}

// reject reports a line that is not imported. It returns an error if the client has disconnected.
func (imp *entryImporter) reject(line int, cause error) error {
	imp.Fail(fmt.Sprintf("%s:%d: %v", imp.file.Name, line, cause))
	return imp.SendIfDue()
}

func (imp *entryImporter) add(line lists.Line) error {
	err := imp.setOwner(&line.Entry)
	if err == nil {
		err = imp.file.Conflicts.Check(line.Number, entryAssignment(&line.Entry))
	}
	if err == nil && len(line.Reason) > lists.MaxReasonBytes { // keeps the batch small
		err = fmt.Errorf("the reason is longer than %d bytes", lists.MaxReasonBytes)
	}
	if err == nil {
		err = imp.h.checkEntry(endpoint.CallerOf(imp.ctx), &line.Entry, imp.force)
	}
	if err != nil {
		return imp.reject(line.Number, fmt.Errorf("%s: %w", line.Pattern, err))
	}
	line.Reason = imp.firstReason(&line.Entry)
	if imp.batch = append(imp.batch, line); !imp.file.BatchIsFull(len(imp.batch), lists.MaxBatch) {
		return nil
	}
	return imp.commit()
}

// firstReason returns the reason of the first line for an entry, so that later lines change nothing, as in postmap(1).
func (imp *entryImporter) firstReason(e *lists.Entry) string {
	key := entryAssignment(e).Key
	reason, inBatch := imp.reasons[key]
	if inBatch {
		return reason
	}
	if reason = e.Reason; imp.file.Conflicts.MarkImported(key) {
		if stored, _ := (lists.Reader{R: imp.file.Target.Directory.R}).Entry(e.Key()); stored != nil { // the command reports an error
			reason = stored.Reason
		}
	}
	imp.reasons[key] = reason
	return reason
}

func (imp *entryImporter) commit() error {
	batch := imp.batch
	imp.batch = nil
	clear(imp.reasons)
	if len(batch) == 0 {
		return imp.SendIfDue()
	}
	put := lists.Put{By: endpoint.CallerOf(imp.ctx).Name}
	for _, line := range batch {
		put.Items = append(put.Items, lists.Item{Entry: line.Entry})
	}
	results, err := command.Propose(imp.ctx, imp.file.Target, put)
	if err != nil {
		return mail.Failf(mail.KindOf(err), "the import stopped after %d entries: %w; it is safe to import the file again", imp.Done, err)
	}
	for i := range results {
		if err := results[i].Err(); err != nil {
			imp.Fail(fmt.Sprintf("%s:%d: %v", imp.file.Name, batch[i].Number, err))
			continue
		}
		imp.count(results[i].Previous.Pattern == "", results[i].Unchanged)
	}
	return imp.SendIfDue()
}

func (imp *entryImporter) count(created, unchanged bool) {
	imp.Done++
	if created {
		imp.Created++
	}
	if unchanged {
		imp.Unchanged++
	}
}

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

// ListImport says what to do with a file of entries.
type ListImport struct {
	ListOwner
	List   string `query:"list" enum:"block,allow" doc:"list for lines that do not specify one; defaults to block"`
	Reason string `query:"reason" maxLength:"500" doc:"reason for lines that do not specify one"`
	DryRun bool   `query:"dry_run" doc:"report the changes without applying them"`
	Sure   bool   `query:"sure" doc:"force: also import entries that block a customer or are very broad"`
	Name   string `query:"name" maxLength:"255" doc:"file name to use in error messages"`
}

func (h *ListHandler) importEntries(ctx context.Context, in *ListImport) (*huma.StreamResponse, error) {
	k, err := h.listKey(endpoint.CallerOf(ctx), in.Account, in.Domain, "")
	if err != nil {
		return nil, err
	}
	otherwise := lists.Entry{Account: k.Account, Domain: k.Domain, Allow: in.List == "allow", Reason: in.Reason}
	return h.Streams.ImportWhole(ctx, &endpoint.ImportQuery{DryRun: in.DryRun, Name: in.Name}, func(p *endpoint.Reporter, file *endpoint.ImportedFile) error {
		m := &entryImporter{Reporter: p, h: h, ctx: ctx, file: file, sure: in.Sure, reasons: map[string]*string{}}
		if in.DryRun {
			m.dryRun = lists.NewDryRun(h.Node.Lists())
		}
		for line, err := range lists.ReadFile(file.Open(), otherwise, nil) {
			if err != nil || m.setOwner(&line.Entry) != nil {
				continue
			}
			a := entryAssignment(&line.Entry)
			if _, repeated := file.Conflicts.Keys[a.Key]; repeated {
				m.reasons[a.Key] = nil
			}
			if err := file.Conflicts.Add(line.Number, a); err != nil {
				return err
			}
		}
		for line, err := range lists.ReadFile(file.Open(), otherwise, file.WarnTo(p)) {
			m.Seen++
			var bad *textfile.Error
			switch {
			case errors.As(err, &bad):
				err = m.refuse(bad.Line, bad.Err)
			case err == nil:
				err = m.add(line)
			}
			if err != nil {
				return err
			}
		}
		return m.commit()
	})
}

// entryImporter writes entries in batches.
type entryImporter struct {
	*endpoint.Reporter
	h      *ListHandler
	ctx    context.Context
	file   *endpoint.ImportedFile
	dryRun *lists.DryRun // nil in a real run
	sure   bool
	batch  []lists.Line

	// reasons has the first reason of each entry that the file repeats, or nil until that line is imported.
	reasons map[string]*string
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
func (m *entryImporter) setOwner(e *lists.Entry) error {
	k, err := m.h.listKey(endpoint.CallerOf(m.ctx), string(e.Account), string(e.Domain), e.Pattern)
	e.Account, e.Domain = k.Account, k.Domain
	return err
}

// refuse reports a line that is not imported. It returns an error if the client has disconnected.
func (m *entryImporter) refuse(line int, cause error) error {
	m.Fail(fmt.Sprintf("%s:%d: %v", m.file.Name, line, cause))
	return m.Tell()
}

func (m *entryImporter) add(line lists.Line) error {
	err := m.setOwner(&line.Entry)
	if err == nil {
		err = m.file.Conflicts.Check(line.Number, entryAssignment(&line.Entry))
	}
	if err == nil && len(line.Reason) > lists.MaxReasonBytes { // keeps the batch small
		err = fmt.Errorf("the reason is longer than %d bytes", lists.MaxReasonBytes)
	}
	if err == nil && !m.sure {
		err = m.h.surprise(endpoint.CallerOf(m.ctx), &line.Entry)
	}
	if err != nil {
		return m.refuse(line.Number, fmt.Errorf("%s: %w", line.Pattern, err))
	}
	line.Reason = m.firstReason(entryAssignment(&line.Entry).Key, line.Reason)
	if m.batch = append(m.batch, line); len(m.batch) < lists.MaxBatch {
		return nil
	}
	return m.commit()
}

// firstReason returns the reason of the first line for an entry, so that later lines change nothing, as in postmap(1).
func (m *entryImporter) firstReason(key, reason string) string {
	first, repeated := m.reasons[key]
	if first != nil {
		return *first
	}
	if repeated {
		m.reasons[key] = &reason
	}
	return reason
}

func (m *entryImporter) commit() (err error) {
	batch := m.batch
	m.batch = nil
	if len(batch) == 0 {
		return m.Tell()
	}
	node, put := m.h.Node, lists.Put{By: endpoint.CallerOf(m.ctx).Name}
	for _, line := range batch {
		put.Items = append(put.Items, lists.Item{Entry: line.Entry})
	}
	var done []lists.PutResult
	if m.dryRun != nil {
		done, err = m.dryRun.Put(put, node.Now(), node.Directory().CheckOwner)
	} else {
		done, err = command.Propose(m.ctx, node, put)
	}
	if err != nil {
		return &mail.Error{Kind: mail.KindOf(err), Err: fmt.Errorf("the import stopped after %d entries: %w; it is safe to import the file again", m.Done, err)}
	}
	for i := range done {
		if err := done[i].Err(); err != nil {
			m.Fail(fmt.Sprintf("%s:%d: %v", m.file.Name, batch[i].Number, err))
			continue
		}
		m.count(done[i].Was.Pattern == "", done[i].Same)
	}
	return m.Tell()
}

func (m *entryImporter) count(created, same bool) {
	m.Done++
	if created {
		m.Created++
	}
	if same {
		m.Unchanged++
	}
}

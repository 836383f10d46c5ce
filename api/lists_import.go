package api

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/filter/lists"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

// ListImport says what to do with a file of entries.
type ListImport struct {
	ListOwner
	List   string `query:"list" enum:"block,allow" doc:"what a line does that does not say it; empty: block"`
	Reason string `query:"reason" maxLength:"500" doc:"why, where a line does not say it"`
	DryRun bool   `query:"dry_run" doc:"write nothing, and tell what would happen"`
	Sure   bool   `query:"sure" doc:"also what blocks a customer of the provider, or very many"`
	Name   string `query:"name" maxLength:"255" doc:"the file's name, for the texts of errors"`
}

func (s *Server) importEntries(ctx context.Context, in *ListImport) (*huma.StreamResponse, error) {
	k, err := s.listKey(callerOf(ctx), in.Account, in.Domain, "")
	if err != nil {
		return nil, err
	}
	otherwise := lists.Entry{Account: k.Account, Domain: k.Domain, Allow: in.List == "allow", Reason: in.Reason}
	return s.importFile(&ImportQuery{DryRun: in.DryRun, Name: in.Name}, func(p *reporter, file io.Reader, name string) error {
		m := &entryImporter{reporter: p, s: s, ctx: ctx, sure: in.Sure}
		for e, err := range lists.ReadFile(file, otherwise) {
			if err == nil {
				err = m.add(e)
			}
			var bad *textfile.Error
			if errors.As(err, &bad) {
				m.Seen++
				m.fail(fmt.Sprintf("%s:%d: %v", name, bad.Line, bad.Err))
			} else if err != nil {
				return err
			}
		}
		return m.commit()
	})
}

// entryImporter writes entries in batches.
type entryImporter struct {
	*reporter
	s     *Server
	ctx   context.Context
	sure  bool
	batch []lists.Item
}

func (m *entryImporter) add(e lists.Entry) error {
	m.Seen++
	c := callerOf(m.ctx)
	k, err := m.s.listKey(c, string(e.Account), string(e.Domain), e.Whom)
	if err == nil && !m.sure {
		err = m.s.surprise(c, &e)
	}
	if err != nil {
		m.fail(fmt.Sprintf("%s: %v", e.Whom, err))
		return m.tell()
	}
	e.Account, e.Domain = k.Account, k.Domain
	if m.batch = append(m.batch, lists.Item{Entry: e}); len(m.batch) < lists.MaxBatch {
		return nil
	}
	return m.commit()
}

func (m *entryImporter) commit() error {
	batch := m.batch
	m.batch = nil
	if len(batch) == 0 {
		return m.tell()
	}
	if m.DryRun {
		for _, it := range batch {
			old, err := m.s.deps.Node.Lists().Entry(it.Entry.Key())
			if err != nil && mail.KindOf(err) != mail.Broken {
				return err
			}
			m.count(old == nil, old != nil && old.Same(&it.Entry))
		}
		return m.tell()
	}
	done, err := m.s.deps.Node.PutLists(m.ctx, lists.Put{Items: batch, By: callerOf(m.ctx).Name})
	if err != nil {
		return &mail.Error{Kind: mail.KindOf(err), Err: fmt.Errorf("the import stopped after %d entries: %w; import the file again, what is there already stays as it is", m.Done, err)}
	}
	for i := range done {
		if err := done[i].Err(); err != nil {
			m.fail(err.Error())
			continue
		}
		m.count(done[i].Was.Whom == "", done[i].Same)
	}
	return m.tell()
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

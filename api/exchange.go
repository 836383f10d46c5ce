package api

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"time"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

func (s *Server) registerExchange(a huma.API) {
	const tag = "accounts"
	imp := call("POST", "/import/accounts", tag, "import-accounts",
		"Add or replace accounts and their domains from CSV or JSON lines; "+
			"fields without a column are cleared unless the file has an unknown column; returns JSON lines of Progress", ScopeAdmin)
	imp.RequestBody = &huma.RequestBody{Required: true, Content: map[string]*huma.MediaType{"text/csv": {}, wire.JSONLines: {}}}
	register(a, imp, s.importAccounts(true))
	update := call("POST", "/update/accounts", tag, "update-accounts",
		"Add or update accounts and their domains from CSV or JSON lines; only the supplied columns change, and the response lists each change", ScopeAdmin)
	update.RequestBody = imp.RequestBody
	register(a, update, s.importAccounts(false))
	domains := call("POST", "/update/domains", "domains", "update-domains",
		"Add or update domains from a file with the columns domain, account and route; only the supplied columns change", ScopeAdmin)
	domains.RequestBody = imp.RequestBody
	register(a, domains, s.updateDomains)
	register(a, forAccount(ofCaller, call("GET", "/export/accounts", tag, "export-accounts", "Export all accounts and their domains as CSV or JSON lines", ScopeRead)), s.exportAccounts)
}

// FormatQuery says how accounts stand in a file.
type FormatQuery struct {
	Format string `query:"format" enum:"csv,jsonl" default:"csv"`
}

// ImportQuery says what to do with a file.
type ImportQuery struct {
	FormatQuery
	DryRun bool   `query:"dry_run" doc:"report the changes without applying them"`
	Name   string `query:"name" maxLength:"255" doc:"file name to use in error messages"`
}

// importAccounts adds or changes accounts. With replace, fields without a column are cleared, as clients of the
// first release expect, unless a part of the file is ignored.
func (s *Server) importAccounts(replace bool) func(context.Context, *ImportQuery) (*huma.StreamResponse, error) {
	return func(ctx context.Context, in *ImportQuery) (*huma.StreamResponse, error) {
		return s.importWhole(ctx, in, func(p *reporter, file *importedFile) error {
			columns := filterColumns()
			for rec, err := range directory.ReadRecords(file.open(), file.name, directory.Format(in.Format), columns) {
				if err != nil {
					continue
				}
				if err := file.conflicts.add(rec.Line, accountAssignments(&rec)...); err != nil {
					return err
				}
			}
			empty := replace
			columns.Warn = func(line int, text string) {
				file.warnTo(p)(line, text)
				empty = false // an ignored column may stand for a missing one
			}
			imp := accountImporter{importer: s.newImporter(ctx, p, file.name, !replace), seen: map[mail.Login]bool{}}
			for rec, err := range directory.ReadRecords(file.open(), file.name, directory.Format(in.Format), columns) {
				if err == nil && file.conflicts.found {
					err = file.checkRecord(rec.Line, accountAssignments(&rec)...)
				}
				if empty {
					rec.Fields = directory.AllFields()
				}
				if ierr := imp.add(rec, err); ierr != nil {
					return ierr
				}
			}
			return imp.commit()
		})
	}
}

func (s *Server) updateDomains(ctx context.Context, in *ImportQuery) (*huma.StreamResponse, error) {
	return s.importWhole(ctx, in, func(p *reporter, file *importedFile) error {
		columns := filterColumns()
		for rec, err := range directory.ReadDomains(file.open(), file.name, directory.Format(in.Format), columns) {
			if err != nil {
				continue
			}
			if err := file.conflicts.add(rec.Line, domainAssignment(&rec.Domain, rec.Others, rec.Ages)); err != nil {
				return err
			}
		}
		columns.Warn = file.warnTo(p)
		imp := domainImporter{importer: s.newImporter(ctx, p, file.name, true), seen: map[mail.Domain]bool{}}
		for rec, err := range directory.ReadDomains(file.open(), file.name, directory.Format(in.Format), columns) {
			if err == nil && file.conflicts.found {
				err = file.checkRecord(rec.Line, domainAssignment(&rec.Domain, rec.Others, rec.Ages))
			}
			if ierr := imp.add(rec, err); ierr != nil {
				return ierr
			}
		}
		return imp.commit()
	})
}

// filterColumns are the settings of the filter as columns of a file.
func filterColumns() directory.Others {
	first, later := policy.Columns()
	return directory.Others{Names: append(first, later...), Check: func(set map[string]string) error { return checkFilter(policy.Whose{}, set) }}
}

// importFile passes the request body to read, and answers with its progress.
func (s *Server) importFile(in *ImportQuery, read func(p *reporter, file io.Reader, name string) error) (*huma.StreamResponse, error) {
	return &huma.StreamResponse{Body: func(hctx huma.Context) {
		file := s.upload(hctx)
		s.progress(func(p *reporter) error {
			p.DryRun = in.DryRun
			return read(p, file, cmp.Or(in.Name, "input"))
		}).Body(hctx)
	}}, nil
}

// upload is the body of a request that is read while it is answered.
func (s *Server) upload(hctx huma.Context) io.Reader {
	r, w := humago.Unwrap(hctx)
	rc := http.NewResponseController(w)
	// The answer begins before the file has ended. The connection is used for nothing else
	// after it: where reading stopped early, the rest of the file would stand before the next
	// request.
	hctx.SetHeader("Connection", "close")
	if err := rc.EnableFullDuplex(); err != nil {
		s.log.Debug("cannot stream import progress", "error", err)
	}
	return http.MaxBytesReader(w, io.NopCloser(&patientReader{r: r.Body, rc: rc, wait: s.config().ReadTimeout}), int64(s.config().MaxImport))
}

// patientReader gives the caller time anew for each part of the body.
type patientReader struct {
	r    io.Reader
	rc   *http.ResponseController
	wait time.Duration
}

func (p *patientReader) Read(b []byte) (int, error) {
	p.rc.SetReadDeadline(time.Now().Add(p.wait))
	return p.r.Read(b)
}

func (s *Server) exportAccounts(ctx context.Context, in *FormatQuery) (*huma.StreamResponse, error) {
	return &huma.StreamResponse{Body: func(hctx huma.Context) {
		_, w := humago.Unwrap(hctx)
		contentType := "text/csv; charset=utf-8"
		if in.Format == string(directory.FormatJSONLines) {
			contentType = wire.JSONLines
		}
		hctx.SetHeader("Content-Type", contentType)
		out := s.newLines(w)
		files, err := directory.NewRecordWriter(out.buf, directory.Format(in.Format), filterColumns().Names)
		if err == nil {
			err = s.export(callerOf(ctx), files)
		}
		if mail.KindOf(err) == mail.Broken {
			s.log.Error("account export skipped a corrupt record", "error", err)
			err = nil
		}
		if err == nil {
			err = files.Flush()
		}
		if err != nil {
			// A file has no place for a problem: break off, so that nobody takes it
			// for whole.
			s.log.Error("account export interrupted", "error", err)
			panic(http.ErrAbortHandler)
		}
		out.flush()
	}}, nil
}

func (s *Server) export(c Caller, to *directory.RecordWriter) error {
	var err error
	for a := range s.accountsFor(c, "", &err) {
		domains, derr := s.deps.Node.Directory().DomainsOf(a.Login)
		if derr != nil {
			return derr
		}
		rec := directory.Record{Account: a, Domains: domains, Filter: s.wishes(policy.Whose{Login: a.Login}), Filters: map[mail.Domain]map[string]string{},
			Ages: map[mail.Domain]directory.AgesText{}}
		for _, d := range domains {
			rec.Filters[d.Name] = s.wishes(policy.Whose{Login: a.Login, Domain: d.Name})
			ages := domainAges(s.deps.Node, &d)
			rec.Ages[d.Name] = agesSaid(ageText(ages.DelayAfter), ageText(ages.MaxAge))
		}
		if werr := to.Write(rec); werr != nil {
			return werr
		}
	}
	return err
}

package accounts

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/sending"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// ImportHandler imports and exports accounts and domains.
type ImportHandler struct {
	Node Node
	Log  *slog.Logger

	// AuditPasswordExport records in the audit log that a caller exports password hashes.
	AuditPasswordExport func(ctx context.Context, by string) error

	Accounts *Handler
	Domains  *DomainHandler
	Relay    sending.Relay
	Settings *SettingsHandler
	Streams  *endpoint.Streamer
}

// Register adds the handler's endpoints to the API.
func (h *ImportHandler) Register(a huma.API) {
	g := endpoint.NewGroup(a, "accounts")
	upload := g.WithFile("text/csv", wire.JSONLines)
	upload.Handle("POST", "/import/accounts", "import-accounts",
		"Add or replace accounts and their domains from CSV or JSON lines; "+
			"fields without a column are cleared unless the file has an unknown column; returns JSON lines of Progress", h.importAccounts(true))
	upload.Handle("POST", "/update/accounts", "update-accounts",
		"Add or update accounts and their domains from CSV or JSON lines; only the supplied columns change, and the response lists each change",
		h.importAccounts(false))
	upload.Handle("POST", "/sync/accounts", "sync-accounts",
		"Like update-accounts, but also disable the accounts that have left the file, and remove the domains that have left their rows", h.syncAccounts)
	upload.WithTag("domains").Handle("POST", "/update/domains", "update-domains",
		"Add or update domains from a file with the columns domain, account and route; only the supplied columns change", h.updateDomains)
	g.ForAccount(endpoint.ByCaller).WithReadScope().Handle("GET", "/export/accounts", "export-accounts",
		"Export all accounts and their domains as CSV or JSON lines", h.exportAccounts)
}

// importQuery holds the query parameters of an import of accounts or domains.
type importQuery struct {
	endpoint.ImportQuery
	ForceQuery
}

// importAccounts returns a handler that adds or updates accounts. If replace is true, fields without a column are
// cleared, as older clients expect, unless part of the file is ignored.
func (h *ImportHandler) importAccounts(replace bool) func(context.Context, *importQuery) (*huma.StreamResponse, error) {
	return func(ctx context.Context, in *importQuery) (*huma.StreamResponse, error) {
		return h.Streams.ImportBuffered(ctx, &in.ImportQuery, func(p *endpoint.Reporter, file *endpoint.ImportedFile) error {
			imp := h.newAccountImporter(ctx, p, file, !replace, in.Force)
			imp.format, imp.replace = directory.Format(in.Format), replace
			return imp.run()
		})
	}
}

func (h *ImportHandler) updateDomains(ctx context.Context, in *importQuery) (*huma.StreamResponse, error) {
	return h.Streams.ImportBuffered(ctx, &in.ImportQuery, func(p *endpoint.Reporter, file *endpoint.ImportedFile) error {
		columns := filterColumns()
		for rec, err := range directory.ReadDomains(file.Open(), file.Name, directory.Format(in.Format), columns) {
			if err == nil {
				err = file.Conflicts.Add(rec.Line, domainAssignment(&rec))
			} else {
				err = file.CheckLength(err)
			}
			if err != nil {
				return err
			}
		}
		columns.Warn = file.WarnTo(p)
		imp := domainImporter{importer: h.newImporter(ctx, p, file, true, in.Force), seen: map[mail.Domain]bool{}}
		for rec, err := range directory.ReadDomains(file.Open(), file.Name, directory.Format(in.Format), columns) {
			if err == nil && file.Conflicts.Found {
				err = file.CheckRecord(rec.Line, domainAssignment(&rec))
			}
			if ierr := imp.add(rec, err); ierr != nil {
				return ierr
			}
		}
		return imp.commit()
	})
}

// filterColumns returns the filter settings as extra columns for an import.
func filterColumns() directory.ExtraColumns {
	check := func(settings map[string]string) error { return checkFilter(policy.Scope{}, settings) }
	return directory.ExtraColumns{Names: policy.Columns().All(), Check: check}
}

func (h *ImportHandler) exportAccounts(ctx context.Context, in *ExportQuery) (*huma.StreamResponse, error) {
	if err := in.authorize(endpoint.CallerOf(ctx)); err != nil {
		return nil, err
	}
	if in.Passwords {
		by := endpoint.CallerOf(ctx).Name
		if err := h.AuditPasswordExport(ctx, by); err != nil {
			return nil, fmt.Errorf("cannot export password hashes because the export cannot be recorded in the audit log: %w", err)
		}
		h.Log.Info("exporting password hashes", "by", by)
	}
	return &huma.StreamResponse{Body: func(hctx huma.Context) {
		_, w := humago.Unwrap(hctx)
		contentType := "text/csv; charset=utf-8"
		if in.Format == string(directory.FormatJSONLines) {
			contentType = wire.JSONLines
		}
		hctx.SetHeader("Content-Type", contentType)
		out := h.Streams.NewLineWriter(w)
		columns := policy.Columns()
		records, err := directory.NewRecordWriter(out.Buf, directory.Format(in.Format), slices.Concat(columns.First, columns.Later))
		if err == nil {
			records.Passwords = in.Passwords
			records.LastColumns = columns.Last
			records.AppendedColumns = columns.Appended
			err = h.export(endpoint.CallerOf(ctx), in, records)
		}
		if mail.KindOf(err) == mail.Broken {
			h.Log.Error("account export skipped a corrupt record", "error", err)
			err = nil
		}
		if err == nil {
			err = records.Flush()
		}
		if err != nil {
			// The file format cannot carry an error. Abort the response, so that the client does not mistake it for
			// a complete export.
			h.Log.Error("account export interrupted", "error", err)
			panic(http.ErrAbortHandler)
		}
		out.Flush()
	}}, nil
}

func (h *ImportHandler) export(c endpoint.Caller, q *ExportQuery, w *directory.RecordWriter) error {
	var err error
	for a := range h.Accounts.VisibleAccounts(c, "", &err) {
		domains, derr := h.Node.Directory().DomainsOf(a.Login)
		if derr != nil {
			return derr
		}
		rec := directory.Record{Account: a, Filter: h.Settings.ownSettings(policy.Scope{Login: a.Login})}
		for _, d := range domains {
			lifetimes := DomainLifetimes(h.Node, &d)
			rec.Domains = append(rec.Domains, directory.DomainRecord{Domain: d,
				Filter:    h.Settings.ownSettings(policy.Scope{Login: a.Login, Domain: d.Name}),
				Lifetimes: rawLifetimes(formatLifetime(lifetimes.DelayAfter), formatLifetime(lifetimes.MaxAge))})
		}
		if werr := h.writeRecord(c, w, q, rec); werr != nil {
			return werr
		}
	}
	return err
}

// accountAssignments describes a record. An account may have a line for each of its domains if the
// other columns are equal.
func accountAssignments(rec *directory.Record) []endpoint.Assignment {
	login := rec.Account.Login
	out := []endpoint.Assignment{{Key: accountKey(login), Value: rec.Fingerprint()}}
	for i := range rec.Domains {
		out = append(out, domainAssignment(&rec.Domains[i]))
	}
	for _, name := range rec.Account.UniqueNames() {
		out = append(out, endpoint.Assignment{Key: name, Value: string(login)})
	}
	return out
}

// accountKey and domainKey return an endpoint.Assignment.Key.
func accountKey(login mail.Login) string { return "account " + string(login) }
func domainKey(name mail.Domain) string  { return "domain " + string(name) }

func domainAssignment(rec *directory.DomainRecord) endpoint.Assignment {
	return endpoint.Assignment{Key: domainKey(rec.Domain.Name), Value: rec.Fingerprint()}
}

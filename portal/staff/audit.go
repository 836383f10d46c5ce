package staff

import (
	"cmp"
	"net/url"
	"strconv"
	"strings"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

func registerAudit(s *web.Site) { s.HandleStaff("GET /audit", showAudit) }

const auditPageSize = 50 // records per page

// AuditRow is an audit record prepared for display.
type AuditRow struct {
	wire.AuditRecord
	Link   string // page of the changed object; empty if there is none
	Fields []fieldChange
	New    bool   // the record has no previous value
	Text   string // raw values, if they cannot be compared field by field
}

// fieldChange is one changed field of an audit record.
type fieldChange struct{ Name, Before, After string }

// auditPage is the template data of the audit log.
type auditPage struct {
	web.Frame
	Fields    web.Fields
	Rows      []AuditRow
	NextURL   string
	First     string
	HasFilter bool
	Partial   bool
	WaitURL   string // see waitURL
}

func showAudit(req *web.Request) error {
	p := &auditPage{Title: "Audit log", Current: "audit", Fields: web.Fields{Values: req.HTTP.URL.Query()}}
	f := client.AuditFilter{Object: req.Query("object"), By: req.Query("by"), Action: req.Query("action")}
	p.HasFilter = f != client.AuditFilter{}
	rows, more, partial, err := searchWithTimeout(req, func(req *web.Request) ([]wire.AuditRecord, bool, error) {
		return web.Collect(req.API.Audit(req.Ctx, f, client.Page{After: req.Query("after"), Limit: auditPageSize + 1}), auditPageSize)
	})
	if err != nil {
		return err
	}
	p.Partial, p.WaitURL = partial, waitURL(req)
	for _, r := range rows {
		p.Rows = append(p.Rows, newAuditRow(r))
	}
	if more {
		p.NextURL = urlWith(req) + querySeparator(urlWith(req)) + url.Values{"after": {strconv.FormatUint(rows[len(rows)-1].Seq, 10)}}.Encode()
	}
	if req.Query("after") != "" {
		p.First = urlWith(req)
	}
	return req.Render("audit", p)
}

// newAuditRow prepares r for display and lists the fields that changed.
func newAuditRow(r wire.AuditRecord) AuditRow {
	row := AuditRow{AuditRecord: r}
	kind, name, _ := strings.Cut(r.Object, "/")
	if _, err := mail.ParseLogin(name); err == nil && (kind == "account" || kind == "mailbox") {
		row.Link = customerPath(mail.Login(name))
	}
	fields, ok := r.Changes()
	if !ok {
		row.Text = strings.TrimSpace(r.Before + "\n" + r.After)
		return row
	}
	row.New = r.Before == "" && (len(fields) != 1 || fields[0].Name != "")
	for _, f := range fields {
		row.Fields = append(row.Fields, fieldChange{f.Name, f.Old, f.New})
	}
	return row
}

// Short returns a one-line summary of the change.
func (row AuditRow) Short() string {
	if row.New || len(row.Fields) == 0 || len(row.Fields) > 2 {
		return row.Action
	}
	var parts []string
	for _, f := range row.Fields {
		if strings.HasSuffix(f.Name, "route_password") { // the log records only the kind of change
			parts = append(parts, f.Name+" "+f.After)
			continue
		}
		if f.Name == "" && f.Before == "" { // the details of an action, such as the messages that were released
			return row.Action + ": " + f.After
		}
		before, after := cmp.Or(f.Before, "none"), cmp.Or(f.After, "none")
		parts = append(parts, strings.TrimSpace(f.Name+" "+before+" → "+after))
	}
	return strings.Join(parts, "; ")
}

// accountAuditPage is the template data of one account's audit log.
type accountAuditPage struct {
	web.Frame
	Login   mail.Login
	Rows    []AuditRow
	Since   time.Time
	NextURL string
}

// showAccountAudit shows the audit log of one account.
func showAccountAudit(req *web.Request) error {
	a, err := loadAccount(req)
	if err != nil {
		return err
	}
	after, _ := strconv.ParseUint(req.Query("after"), 10, 64)
	audit, err := req.API.AccountAudit(req.Ctx, a.Login, after, auditPageSize)
	if err != nil {
		return err
	}
	p := &accountAuditPage{Title: "Audit log for " + string(a.Login), Current: "customers", Login: a.Login, Since: audit.Since}
	for _, r := range audit.Records {
		p.Rows = append(p.Rows, newAuditRow(r))
	}
	if audit.Next > 0 {
		p.NextURL = urlWith(req, "after", strconv.FormatUint(audit.Next, 10))
	}
	return req.Render("account-audit", p)
}

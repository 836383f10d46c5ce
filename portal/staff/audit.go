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

func auditPages(s *web.Site) { s.HandleStaff("GET /audit", auditPage) }

const auditShown = 50 // records on a page

// Changed is a record of the audit as people read it.
type Changed struct {
	wire.AuditRecord
	Link   string // a page about what was changed; empty: there is none
	Fields []difference
	New    bool   // there was nothing before
	Text   string // of records that are no object
}

type difference struct{ Name, Before, After string }

type auditPageData struct {
	web.Frame
	Fields web.Fields
	Rows   []Changed
	More   string
	First  string
	Any    bool
	Part   bool
}

func auditPage(v *web.Request) error {
	p := &auditPageData{Frame: web.Frame{Title: "Audit log", Current: "audit"}, Fields: web.Fields{Values: v.HTTP.URL.Query()}}
	f := client.AuditFilter{Object: v.Query("object"), By: v.Query("by"), Action: v.Query("action")}
	p.Any = f != client.AuditFilter{}
	rows, more, part, err := within(v, func(v *web.Request) ([]wire.AuditRecord, bool, error) {
		return web.Collect(v.API.Audit(v.Ctx, f, client.Page{After: v.Query("after"), Limit: auditShown + 1}), auditShown)
	})
	if err != nil {
		return err
	}
	p.Part = part
	for _, r := range rows {
		p.Rows = append(p.Rows, changed(r))
	}
	if more {
		p.More = urlWith(v) + mark(urlWith(v)) + url.Values{"after": {strconv.FormatUint(rows[len(rows)-1].Seq, 10)}}.Encode()
	}
	if v.Query("after") != "" {
		p.First = urlWith(v)
	}
	return v.Render("audit", p)
}

// changed finds what differs between before and after.
func changed(r wire.AuditRecord) Changed {
	c := Changed{AuditRecord: r}
	kind, name, _ := strings.Cut(r.Object, "/")
	if _, err := mail.ParseLogin(name); err == nil && (kind == "account" || kind == "mailbox") {
		c.Link = customerPath(mail.Login(name))
	}
	fields, ok := r.Changes()
	if !ok {
		c.Text = strings.TrimSpace(r.Before + "\n" + r.After)
		return c
	}
	c.New = r.Before == "" && (len(fields) != 1 || fields[0].Name != "")
	for _, f := range fields {
		c.Fields = append(c.Fields, difference{f.Name, f.Old, f.New})
	}
	return c
}

// Short is a line that says what was changed.
func (c Changed) Short() string {
	if c.New || len(c.Fields) == 0 || len(c.Fields) > 2 {
		return c.Action
	}
	var parts []string
	for _, f := range c.Fields {
		before, after := cmp.Or(f.Before, "none"), cmp.Or(f.After, "none")
		parts = append(parts, strings.TrimSpace(f.Name+" "+before+" → "+after))
	}
	return strings.Join(parts, "; ")
}

type trailPageData struct {
	web.Frame
	Login mail.Login
	Rows  []Changed
	Since time.Time
	More  string
}

// trailPage is what was done about one customer.
func trailPage(v *web.Request) error {
	a, err := loadAccount(v)
	if err != nil {
		return err
	}
	after, _ := strconv.ParseUint(v.Query("after"), 10, 64)
	t, err := v.API.Trail(v.Ctx, a.Login, after, auditShown)
	if err != nil {
		return err
	}
	p := &trailPageData{Frame: web.Frame{Title: "Audit log for " + string(a.Login), Current: "customers"}, Login: a.Login, Since: t.Since}
	for _, r := range t.Records {
		p.Rows = append(p.Rows, changed(r))
	}
	if t.Next > 0 {
		p.More = urlWith(v, "after", strconv.FormatUint(t.Next, 10))
	}
	return v.Render("trail", p)
}

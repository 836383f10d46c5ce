package portal

import (
	"cmp"
	"net/url"
	"strconv"
	"strings"
	"time"

	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

func (s *Server) auditPages() { s.office("GET /audit", auditPage) }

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
	Frame
	Fields Fields
	Rows   []Changed
	More   string
	First  string
	Any    bool
	Part   bool
}

func auditPage(v *visit) error {
	p := &auditPageData{Frame: Frame{Title: "Audit log", Current: "audit"}, Fields: Fields{Values: v.r.URL.Query()}}
	f := client.AuditFilter{Object: v.query("object"), By: v.query("by"), Action: v.query("action")}
	p.Any = f != client.AuditFilter{}
	rows, more, part, err := within(v, func(v *visit) ([]wire.AuditRecord, bool, error) {
		return all(v.api.Audit(v.ctx, f, client.Page{After: v.query("after"), Limit: auditShown + 1}), auditShown)
	})
	if err != nil {
		return err
	}
	p.Part = part
	for _, r := range rows {
		p.Rows = append(p.Rows, changed(r))
	}
	if more {
		p.More = v.with() + mark(v.with()) + url.Values{"after": {strconv.FormatUint(rows[len(rows)-1].Seq, 10)}}.Encode()
	}
	if v.query("after") != "" {
		p.First = v.with()
	}
	return v.show("audit", p)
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
	Frame
	Login mail.Login
	Rows  []Changed
	Since time.Time
	More  string
}

// trailPage is what was done about one customer.
func trailPage(v *visit) error {
	a, err := v.account()
	if err != nil {
		return err
	}
	after, _ := strconv.ParseUint(v.query("after"), 10, 64)
	t, err := v.api.Trail(v.ctx, a.Login, after, auditShown)
	if err != nil {
		return err
	}
	p := &trailPageData{Frame: Frame{Title: "Audit log for " + string(a.Login), Current: "customers"}, Login: a.Login, Since: t.Since}
	for _, r := range t.Records {
		p.Rows = append(p.Rows, changed(r))
	}
	if t.Next > 0 {
		p.More = v.with("after", strconv.FormatUint(t.Next, 10))
	}
	return v.show("trail", p)
}

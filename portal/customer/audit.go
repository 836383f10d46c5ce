package customer

import (
	"encoding/json"
	"strings"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/portal/web"
)

// auditLine is an audit record formatted for a customer.
type auditLine struct {
	wire.AuditRecord
	Description string
	Actor       string
	Details     []string
	Message     string // ID of the affected message, for a link to its history; may be empty
}

func auditLines(req *web.Request, records []wire.AuditRecord) (out []auditLine) {
	for _, r := range records {
		l := auditLine{AuditRecord: r, Description: r.Action, Actor: req.Text("audit.provider")}
		if name := auditActionKey(r.Action); req.HasText(name) {
			l.Description = req.Text(name)
		}
		if key := mailboxActionKey(&r); key != "" {
			l.Description = req.Text(key)
		}
		if actor, ok := customerLabel(req, r.By); ok {
			l.Actor = actor
		} else if kind, actor, _ := strings.Cut(r.By, "/"); kind == "reader" || kind == "inbox" || kind == "person" || kind == "oidc" {
			l.Actor = actor
		} else if kind == "account" {
			l.Actor = mailboxName(req, actor)
		}
		_, object, _ := strings.Cut(r.Object, "/")
		object, id, _ := strings.Cut(object, " ")
		if _, err := mail.ParseID(id); err == nil {
			l.Message = id
		} else if object != string(req.Login()) {
			l.Details = append(l.Details, strings.TrimSpace(mailboxName(req, object)+" "+id))
		}
		l.Details = append(l.Details, describeChanges(req, &r)...)
		if r.Reason != "" {
			l.Details = append(l.Details, reasonText(req, r.By, r.Reason))
		}
		out = append(out, l)
	}
	return out
}

// mailboxName returns the address of the account's user mailbox with a login. It returns any other name unchanged.
func mailboxName(req *web.Request, login string) string {
	if !strings.Contains(login, "_") { // which replaces the @
		return login
	}
	m, err := req.API.UserMailbox(req.Ctx, req.Login(), login)
	if err != nil {
		return login
	}
	return string(m.Address)
}

// mailboxActionKey returns the catalog key for a record that adds, changes or removes a user mailbox, and "" for any
// other.
func mailboxActionKey(r *wire.AuditRecord) string {
	var before, after struct {
		Owner   string
		Removed json.RawMessage
	}
	json.Unmarshal([]byte(r.Before), &before) // either may be empty
	json.Unmarshal([]byte(r.After), &after)
	verb, ok := strings.CutPrefix(r.Action, "account ")
	switch {
	case !ok || before.Owner == "" && after.Owner == "":
		return ""
	case verb == "set" && before.Removed == nil && after.Removed != nil:
		verb = "removed"
	case verb == "set" && before.Removed != nil && after.Removed == nil:
		verb = "recovered"
	}
	return "audit.mailbox-" + verb
}

// auditActionKey returns the catalog key for an audit action.
func auditActionKey(action string) string { return "audit." + strings.ReplaceAll(action, " ", "-") }

// customerLabel returns the label for an actor that is the current user ("you") or, for a partner or staff, the
// customer (their login). It returns false for any other actor.
func customerLabel(req *web.Request, actor string) (string, bool) {
	switch {
	case actor == "" || actor != req.Me.Name && actor != "account/"+string(req.Login()):
		return "", false
	case actor == req.Me.Name || req.Me.Role == "customer":
		return req.Text("audit.you"), true
	}
	return string(req.Login()), true
}

// describeChanges describes the changes in an audit record, using the labels of the customer portal.
func describeChanges(req *web.Request, r *wire.AuditRecord) (out []string) {
	switch r.Action {
	case "account order":
		var o struct{ Offer, Price string }
		if json.Unmarshal([]byte(r.After), &o) == nil {
			out = append(out, o.Offer+", "+o.Price)
		}
	case "relay server add", "relay server remove", "relay server request", "relay server withdraw", "relay server verify", "relay server approve", "relay server refuse":
		var details struct{ Server string }
		if json.Unmarshal([]byte(r.After), &details) == nil {
			out = append(out, details.Server)
		}
	case "forward add", "forward remove":
		var f struct {
			From string
			To   []string
		}
		if json.Unmarshal([]byte(r.After), &f) == nil {
			out = append(out, f.From+" → "+strings.Join(f.To, ", "))
		}
	case "inbox link add", "inbox link remove", "inbox link use":
		out = describeInboxLinks(req, r)
	case "filter set":
		before, after := parseFilterSettings(r.Before), parseFilterSettings(r.After)
		for key := range strings.FieldsSeq(r.Before + " " + r.After) {
			key, _, _ = strings.Cut(key, "=")
			if name := "filter." + key; before[key] != after[key] && req.HasText(name) {
				text := req.Text(name)
				if value := name + "=" + after[key]; req.HasText(value) {
					text += ": " + req.Text(value)
				}
				out = append(out, text)
				after[key] = before[key] // report each key only once
			}
		}
	case "account set", "domain set", "domain ages":
		fields, _ := r.Changes()
		for _, f := range fields {
			if name := "audit.field-" + f.Name; f.Name == "route_password" { // the log records only the kind of change
				out = append(out, req.Text(name)+": "+formatAuditValue(req, f.New))
			} else if req.HasText(name) {
				out = append(out, req.Text(name)+": "+formatAuditValue(req, f.Old)+" → "+formatAuditValue(req, f.New))
			}
		}
	}
	return out
}

// parseFilterSettings parses filter settings in the audit log's format: space-separated key=value pairs.
func parseFilterSettings(text string) map[string]string {
	out := map[string]string{}
	for word := range strings.FieldsSeq(text) {
		if key, value, ok := strings.Cut(word, "="); ok {
			out[key] = value
		}
	}
	return out
}

func formatAuditValue(req *web.Request, value string) string {
	if value == "" {
		return "–"
	}
	if name := "audit.value-" + value; req.HasText(name) {
		return req.Text(name)
	}
	return value
}

// auditPage is the template data for an account's audit log.
type auditPage struct {
	web.Frame
	Lines []auditLine
	Next  uint64
	Since wire.AuditPage
}

// maxAuditRequests limits the API requests made to fill one page of a sparse audit log.
const maxAuditRequests = 5

func showAudit(req *web.Request) error {
	p := &auditPage{Title: req.Text("audit.title"), Current: "settings"}
	after := uint64(web.ToInt64(req.Query("after")))
	for range maxAuditRequests {
		batch, err := req.API.AccountAudit(req.Ctx, req.Login(), after, 50)
		if err != nil {
			return err
		}
		p.Lines = append(p.Lines, auditLines(req, batch.Records)...)
		p.Since = batch
		if after = batch.Next; after == 0 || len(p.Lines) >= 50 {
			break
		}
	}
	p.Next = after
	return req.Render("customer-audit", p)
}

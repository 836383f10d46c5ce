package accounts

import (
	"cmp"
	"context"
	"iter"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// AuditHandler serves the audit log.
type AuditHandler struct {
	Node Node

	Streams *endpoint.Streamer
}

// Register adds the handler's endpoints to the API.
func (h *AuditHandler) Register(a huma.API) {
	g := endpoint.NewGroup(a, "audit")
	g.WithReadScope().Handle("GET", "/audit", "list-audit", "List the audit log, as JSON lines of AuditRecord", h.listAudit)
	g.WithTag("accounts").ForAccount(endpoint.ByLogin).WithReadScope().Handle("GET", "/accounts/{login}/trail", "get-trail",
		"Get an account's audit log of changes and views, newest first; use next to page back", h.getAccountAudit)
}

func (h *AuditHandler) listAudit(_ context.Context, in *struct {
	Order  string `query:"order" enum:"newest,oldest" default:"newest" doc:"sort order"`
	After  uint64 `query:"after" doc:"cursor: continue after this record number, in the requested order"`
	Limit  int    `query:"limit" minimum:"0" doc:"maximum number of results; 0 for no limit"`
	Object string `query:"object" doc:"filter by object, such as account/jansen or jansen; an account includes its mail, list entries, domains and users"`
	By     string `query:"by" doc:"filter by user or program, such as person/anna or anna"`
	Action string `query:"action" doc:"filter by action prefix, such as queue or account set; port25 stands for access"`
}) (*huma.StreamResponse, error) {
	dir, action := h.Node.Directory(), storedAction(in.Action)
	names, err := accountNames(dir, in.Object)
	if err != nil {
		return nil, err
	}
	seq := func(errp *error) iter.Seq[directory.AuditRecord] {
		records := endpoint.Paginate(endpoint.PageSize, func(last *directory.AuditRecord, err *error) iter.Seq[directory.AuditRecord] {
			after := in.After
			if last != nil {
				after = last.Seq
			}
			if in.Order == "oldest" {
				return dir.Audit(after, err)
			}
			if last != nil && last.Seq == 1 {
				return func(func(directory.AuditRecord) bool) {} // 1 is the oldest record, and the cursor 0 would restart at the newest
			}
			return dir.AuditMentioning(cmp.Or(in.Object, in.By, action), names, after, err)
		}, errp)
		return func(yield func(directory.AuditRecord) bool) {
			for r := range records {
				if !matchesName(in.By, r.By) || !strings.HasPrefix(r.Action, action) {
					continue
				}
				object, _, _ := strings.Cut(r.Object, " ") // a queue's name is followed by a message's ID
				hasObject := matchesName(in.Object, r.Object) || matchesName(in.Object, object) || r.Concerns(names)
				if hasObject && !yield(r) {
					return
				}
			}
		}
	}
	return endpoint.List(h.Streams, seq, in.Limit, func(r directory.AuditRecord) any { return auditToWire(&r) }), nil
}

// storedAction returns the prefix of the stored actions that a search term selects. The term may end with the portal's
// explanation in parentheses. The actions of "bsmtpd port25" are stored as "access".
func storedAction(term string) string {
	term, _, _ = strings.Cut(strings.ToLower(term), " (")
	return strings.NewReplacer("port25", "access", "port 25", "access").Replace(term)
}

// accountNames returns the logins and domains of the account that object names, or nil if it names none. A removed
// account has only its login.
func accountNames(dir directory.Reader, object string) ([]string, error) {
	login, err := mail.ParseLogin(strings.TrimPrefix(object, "account/"))
	if err != nil {
		return nil, nil
	}
	names := []string{string(login)}
	domains, err := dir.DomainsOf(login)
	for _, d := range domains {
		names = append(names, string(d.Name))
	}
	for m := range dir.MailboxesOf(login, &err) {
		names = append(names, string(m.Login))
	}
	return names, endpoint.IgnoreCorrupt(err)
}

// matchesName reports whether query matches a name such as "account/jansen", either in full or as "jansen". An
// empty query matches every name.
func matchesName(query, name string) bool {
	_, short, _ := strings.Cut(name, "/")
	return query == "" || strings.EqualFold(query, name) || strings.EqualFold(query, short)
}

func auditToWire(r *directory.AuditRecord) wire.AuditRecord {
	out := wire.AuditRecord{Seq: r.Seq, At: r.At.Std(), By: r.By, Action: r.Action, Object: r.Object,
		Before: r.Before, After: r.After, Reason: r.Reason}
	if r.Batch != nil {
		out.Selection = &r.Batch.Selection
	}
	return out
}

const maxAuditPage = 1000 // records per response

func (h *AuditHandler) getAccountAudit(ctx context.Context, in *struct {
	endpoint.LoginPath
	After uint64 `query:"after" doc:"cursor: the value of next in the previous response"`
	Limit int    `query:"limit" minimum:"1" maximum:"1000" default:"100" doc:"maximum number of records"`
}) (*endpoint.Response[wire.AuditPage], error) {
	acct, err := endpoint.LookupAccount(h.Node.Directory(), in.Login)
	if err != nil {
		return nil, err
	}
	page, err := h.Node.Directory().AccountAuditPage(acct, in.After, min(in.Limit, maxAuditPage))
	if endpoint.IsFatal(err) { // return the records that are not corrupt
		return nil, err
	}
	out := wire.AuditPage{Records: []wire.AuditRecord{}, Next: page.Next, Since: page.Since.Std()}
	caller := endpoint.CallerOf(ctx)
	for _, r := range page.Records {
		if r.Action != "account view" { // its form says that the customer sees the reason
			r.Reason = caller.VisibleReason(r.By, r.Reason)
		}
		r.Before = caller.VisibleAuditValue(r.Action, r.Before)
		r.After = caller.VisibleAuditValue(r.Action, r.After)
		isUsersForward := strings.HasPrefix(r.Action, "forward ") && r.Object != "account/"+string(acct.Customer())
		if isUsersForward && caller.Partner != "" {
			r.Before = ""
			r.After = ""
		}
		out.Records = append(out.Records, auditToWire(&r))
	}
	return endpoint.Respond(out), nil
}

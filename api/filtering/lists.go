package filtering

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"log/slog"
	"net/http"
	"strings"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"
	"golang.org/x/net/publicsuffix"

	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/command"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
)

// ListHandler serves allow lists and block lists.
type ListHandler struct {
	Node Node
	Log  *slog.Logger

	// FilterOffReason returns why no mail in a scope is filtered, or "" if some is or the scope has no account.
	FilterOffReason func(endpoint.Caller, policy.Scope) string

	Streams *endpoint.Streamer
}

// Register adds the handler's endpoints to the API.
func (h *ListHandler) Register(a huma.API) {
	g := endpoint.NewGroup(a, "lists")
	forEditors := g.ForAccount(endpoint.ByCaller).PartlyForSupport()
	g.ForAccount(endpoint.ByCaller).WithReadScope().Handle("GET", "/lists", "list-entries",
		"List the blocklist and allowlist entries of the provider or a customer, as JSON lines of ListEntry. "+
			"The allowlist does not bypass attachment, macro or virus checks", h.listEntries)
	forEditors.Handle("POST", "/lists", "put-entry",
		"Block or allow a sender, domain, client or network. The allowlist does not bypass attachment, macro or virus checks; "+
			"to allow file types, see set-domain-filter", h.putEntry)
	forEditors.Handle("DELETE", "/lists", "remove-entry", "Remove a blocklist or allowlist entry", h.removeEntry)
	forEditors.WithFile("text/csv", "text/plain", wire.JSONLines).Handle("POST", "/import/lists", "import-entries",
		"Import blocklist and allowlist entries from CSV, JSON lines or plain text; returns JSON lines of Progress", h.importEntries)
	g.ForAccount(endpoint.ByCaller).WithReadScope().Handle("GET", "/export/lists", "export-entries",
		"Export the blocklist and allowlist of the provider or a customer as CSV", h.exportEntries)
}

// ListOwner holds the query parameters that select the account and domain that own list entries.
type ListOwner struct {
	Account string `query:"account" doc:"account that owns the entries; if empty, the provider, or the caller's own account if it has one"`
	Domain  string `query:"domain" doc:"only entries that apply to this customer domain"`
}

// ListQuery holds the query parameters that filter list entries.
type ListQuery struct {
	ListOwner
	All     bool   `query:"all" doc:"include the entries of all accounts"`
	List    string `query:"list" enum:"block,allow" doc:"filter by list; both if empty"`
	Pattern string `query:"whom" doc:"only entries that match this sender, domain, client or network"`
}

// listKey returns the key of a list entry, and restricts a caller with an account to that account's entries. An
// existing entry stays accessible to its account even if its domain has since moved to another account.
func (h *ListHandler) listKey(c endpoint.Caller, account, domain string, pattern lists.Pattern) (lists.Key, error) {
	k := lists.Key{Account: c.Account, Pattern: pattern}
	if account != "" {
		login, err := endpoint.ParseLogin(account)
		if err != nil {
			return k, err
		}
		if !c.CanSee(login) {
			return k, c.NotFoundError()
		}
		k.Account = login
	}
	if domain == "" {
		return k, nil
	}
	var err error
	if k.Domain, err = endpoint.ParseDomain(domain); err != nil {
		return k, err
	}
	if k.Account != "" {
		if e, err := h.Node.Lists().Entry(k); e != nil && err == nil {
			return k, nil
		}
	}
	d, err := endpoint.LookupDomain(h.Node.Directory(), k.Domain)
	if c.Account != "" && (err != nil || d.Login != c.Account) {
		return k, c.NotFoundError()
	}
	if err == nil && k.Account == "" {
		k.Account = d.Login
	}
	return k, err
}

func (h *ListHandler) listEntries(ctx context.Context, in *struct {
	ListQuery
	Limit int `query:"limit" minimum:"0" doc:"maximum number of results; 0 for no limit"`
}) (*huma.StreamResponse, error) {
	seq, err := h.queryEntries(endpoint.CallerOf(ctx), &in.ListQuery)
	if err != nil {
		return nil, err
	}
	return endpoint.List(h.Streams, seq, in.Limit, func(e lists.Entry) any { return entryToWire(&e) }), nil
}

// queryEntries returns a sequence of the active entries that match a query.
func (h *ListHandler) queryEntries(c endpoint.Caller, in *ListQuery) (func(errp *error) iter.Seq[lists.Entry], error) {
	var pattern lists.Pattern
	if in.Pattern != "" {
		var err error
		if pattern, err = endpoint.ParseListPattern(in.Pattern); err != nil {
			return nil, err
		}
	}
	k, err := h.listKey(c, in.Account, in.Domain, "")
	if err != nil {
		return nil, err
	}
	if in.Account != "" {
		acct, err := h.Node.Directory().Account(k.Account)
		if _, err := endpoint.RequireFound(acct, err, "account", k.Account); err != nil {
			return nil, err
		}
	}
	now := h.Node.Now()
	return func(errp *error) iter.Seq[lists.Entry] {
		all := endpoint.Paginate(endpoint.PageSize, func(last *lists.Entry, err *error) iter.Seq[lists.Entry] {
			after := lists.Key{}
			if last != nil {
				after = last.Key()
			}
			if in.All && k.Account == "" {
				return h.Node.Lists().All(after, err)
			}
			return h.Node.Lists().Entries(k.Account, after, err)
		}, errp)
		return func(yield func(lists.Entry) bool) {
			for e := range all {
				if k.Domain != "" && e.Domain != k.Domain || in.List != "" && in.List != e.Action() || pattern != "" && !e.Pattern.Covers(pattern) || !e.IsActive(now) {
					continue
				}
				if !yield(e) {
					return
				}
			}
		}
	}, nil
}

func entryToWire(e *lists.Entry) *wire.ListEntry {
	if e.Pattern == "" {
		return nil
	}
	return &wire.ListEntry{Whom: string(e.Pattern), List: e.Action(), Account: e.Account, Domain: e.Domain, Final: e.Final, Reason: e.Reason,
		Until: e.Until.Std(), By: e.By, At: e.At.Std()}
}

func (h *ListHandler) putEntry(ctx context.Context, in *struct{ Body wire.ListPut }) (*endpoint.Response[wire.ListResult], error) {
	b, c := &in.Body, endpoint.CallerOf(ctx)
	pattern, err := endpoint.ParseListPattern(b.Whom)
	if err != nil {
		return nil, err
	}
	k, err := h.listKey(c, string(b.Account), string(b.Domain), pattern)
	if err != nil {
		return nil, err
	}
	if err := endpoint.CheckUntil(b.Until); err != nil {
		return nil, err
	}
	e := lists.Entry{Account: k.Account, Domain: k.Domain, Pattern: pattern, Allow: b.List == wire.ListAllow, Final: b.Final, Reason: b.Reason, Until: endpoint.StateTime(h.Node.Now(), b.Until)}
	if err := h.checkEntry(c, &e, b.Sure); err != nil {
		return nil, err
	}
	if b.DryRun {
		old, err := h.Node.Lists().Entry(k)
		if endpoint.IsFatal(err) {
			return nil, err
		}
		out := wire.ListResult{Entry: *entryToWire(&e), Was: entryToWire(cmp.Or(old, &lists.Entry{})), Warnings: entryChecker{h, c, &e}.added(old)}
		return endpoint.Respond(out), nil
	}
	return h.proposeItem(ctx, lists.Item{Entry: e})
}

func (h *ListHandler) proposeItem(ctx context.Context, item lists.Item) (*endpoint.Response[wire.ListResult], error) {
	results, err := command.Propose(ctx, h.Node, lists.Put{Items: []lists.Item{item}, By: endpoint.CallerOf(ctx).Name})
	if err == nil && len(results) != 1 {
		err = fmt.Errorf("the node returned %d results for one entry", len(results))
	}
	if err == nil {
		err = results[0].Err()
	}
	if err != nil {
		return nil, err
	}
	result := &results[0]
	out := wire.ListResult{Entry: *entryToWire(&result.Entry), Was: entryToWire(&result.Previous)}
	checker := entryChecker{h, endpoint.CallerOf(ctx), &result.Entry}
	if item.Remove {
		out.Warnings = checker.removed()
	} else {
		out.Warnings = checker.added(&result.Previous)
	}
	return endpoint.Respond(out), nil
}

// checkEditor returns mail.Denied if the caller may not add or remove an entry. For all customers, support can only block
// one sender address, and undo that.
func (h *ListHandler) checkEditor(c endpoint.Caller, e *lists.Entry) error {
	if !c.IsSupport() || e.Account != "" {
		return nil
	}
	blocksOneAddress := strings.Contains(string(e.Pattern), "@") && !e.Allow && !e.Final
	if !blocksOneAddress {
		return mail.Fail(mail.Denied, "for all customers, support can only block one address; specify the account, or ask an operator")
	}
	old, err := h.Node.Lists().Entry(e.Key())
	if err != nil {
		return err
	}
	if old != nil && old.By != c.Name {
		return mail.Failf(mail.Denied, "the entry for %s was added by %s; ask an operator", e.Pattern, old.By)
	}
	return nil
}

// checkEntry returns mail.Denied for an entry that the caller may not add. Unless force is set, it returns mail.Conflict
// for one that is probably a mistake: its pattern is very broad, or it blocks a customer or the provider's own domain.
func (h *ListHandler) checkEntry(c endpoint.Caller, e *lists.Entry, force bool) error {
	if err := h.checkEditor(c, e); err != nil {
		return err
	}
	if c.IsSupport() && isBroad(e.Pattern) {
		return mail.Failf(mail.Denied, "%s is broader than a registered domain or one host; ask an operator", e.Pattern)
	}
	needsOperator := c.IsSupport() && e.Account == "" // even one address may be a customer's or the provider's
	if force && !needsOperator {
		return nil
	}
	needsForce := func(reason string) error {
		if needsOperator {
			return mail.Fail(mail.Denied, reason+"; only an operator can add this entry for all customers")
		}
		return mail.Fail(mail.Conflict, reason+"; confirm that this is intended (--force)").WithCode(mail.CodeConfirmationRequired)
	}
	if reason := e.Pattern.BreadthWarning(); reason != "" {
		return needsForce(reason)
	}
	if e.Allow {
		return nil
	}
	dir := h.Node.Directory()
	if n, ok := e.Pattern.Network(); ok {
		login, a, err := dir.InNetwork(n)
		if err != nil || login == "" || !c.CanSee(login) { // do not reveal the addresses of other accounts
			return err
		}
		return needsForce(fmt.Sprintf("%s is a fixed IP address of customer %s, whose mail would be rejected", a, login))
	}
	name := mail.Domain(e.Pattern[strings.LastIndexByte(string(e.Pattern), '@')+1:])
	for _, providerDomain := range dir.ProviderDomains {
		if providerDomain == name && c.Account == "" {
			return needsForce(fmt.Sprintf("%s is the provider's own domain", name))
		}
	}
	d, err := dir.Domain(name)
	if err != nil || d == nil || !c.CanSee(d.Login) {
		return nil
	}
	return needsForce(fmt.Sprintf("%s is a domain of customer %s", name, d.Login))
}

// isBroad reports whether a pattern is a network of several hosts, or a public suffix such as co.uk.
func isBroad(p lists.Pattern) bool {
	if network, ok := p.Network(); ok {
		return !network.IsSingleIP()
	}
	suffix, _ := publicsuffix.PublicSuffix(string(p))
	return suffix == string(p) && !strings.Contains(suffix, "@")
}

func (h *ListHandler) removeEntry(ctx context.Context, in *struct {
	ListOwner
	Pattern string `query:"whom" required:"true"`
	List    string `query:"list" enum:"block,allow" doc:"remove the entry only if it is on this list; either list if empty"`
	Reason  string `query:"reason" maxLength:"500" doc:"reason to record in the audit log"`
}) (*endpoint.Response[wire.ListResult], error) {
	pattern, err := endpoint.ParseListPattern(in.Pattern)
	if err != nil {
		return nil, err
	}
	k, err := h.listKey(endpoint.CallerOf(ctx), in.Account, in.Domain, pattern)
	if err != nil {
		return nil, err
	}
	entry := lists.Entry{Account: k.Account, Domain: k.Domain, Pattern: pattern, Reason: in.Reason}
	if err := h.checkEditor(endpoint.CallerOf(ctx), &entry); err != nil {
		return nil, err
	}
	e, err := h.Node.Lists().Entry(k)
	if endpoint.IsFatal(err) {
		return nil, err
	}
	if e != nil && in.List != "" && in.List != e.Action() {
		return nil, mail.Failf(mail.NotFound, "the entry for %s is not on the %slist; it is on the %slist", k, in.List, e.Action())
	}
	out, err := h.proposeItem(ctx, lists.Item{Remove: true, Entry: entry})
	if mail.KindOf(err) == mail.NotFound {
		for _, w := range (entryChecker{h, endpoint.CallerOf(ctx), &entry}).removed() {
			err = fmt.Errorf("%w\n%s", err, w.Text)
		}
	}
	return out, err
}

func (h *ListHandler) exportEntries(ctx context.Context, in *ListQuery) (*huma.StreamResponse, error) {
	seq, err := h.queryEntries(endpoint.CallerOf(ctx), in)
	if err != nil {
		return nil, err
	}
	return &huma.StreamResponse{Body: func(hctx huma.Context) {
		_, w := humago.Unwrap(hctx)
		hctx.SetHeader("Content-Type", "text/csv; charset=utf-8")
		out := h.Streams.NewLineWriter(w)
		table := textfile.NewWriter(out.Buf)
		table.Write(lists.Columns())
		var err error
		for e := range seq(&err) {
			if table.Write(e.Cells()) != nil {
				break
			}
		}
		if mail.KindOf(err) == mail.Broken {
			h.Log.Error("list export skipped a corrupt record", "error", err)
			err = nil
		}
		if err = cmp.Or(err, table.Flush()); err != nil {
			h.Log.Error("list export interrupted", "error", err)
			panic(http.ErrAbortHandler) // the client must not mistake the export for a complete one
		}
		out.Flush()
	}}, nil
}

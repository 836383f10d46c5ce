package api

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"net/http"
	"strings"

	"github.com/danielgtaylor/huma/v2"
	"github.com/danielgtaylor/huma/v2/adapters/humago"

	"bsmtpd/api/wire"
	"bsmtpd/filter/lists"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

func (s *Server) registerLists(a huma.API) {
	const tag = "lists"
	register(a, forAccount(ofCaller, call("GET", "/lists", tag, "list-entries", "List the blocklist and allowlist entries of the provider or a customer, as JSON lines of ListEntry. "+
		"The allowlist does not bypass attachment, macro or virus checks", ScopeRead)), s.listEntries)
	register(a, forAccount(ofCaller, call("POST", "/lists", tag, "put-entry", "Block or allow a sender, domain, client or network. The allowlist does not bypass attachment, macro or virus checks; "+
		"to allow file types, see set-domain-filter", ScopeAdmin)), s.putEntry)
	register(a, forAccount(ofCaller, call("DELETE", "/lists", tag, "remove-entry", "Remove a blocklist or allowlist entry", ScopeAdmin)), s.removeEntry)
	imp := call("POST", "/import/lists", tag, "import-entries", "Import blocklist and allowlist entries from CSV, JSON lines or plain text; returns JSON lines of Progress", ScopeAdmin)
	imp.RequestBody = &huma.RequestBody{Required: true, Content: map[string]*huma.MediaType{"text/csv": {}, "text/plain": {}, wire.JSONLines: {}}}
	register(a, forAccount(ofCaller, imp), s.importEntries)
	register(a, forAccount(ofCaller, call("GET", "/export/lists", tag, "export-entries", "Export the blocklist and allowlist of the provider or a customer as CSV", ScopeRead)), s.exportEntries)
}

// ListOwner says whose entries are meant.
type ListOwner struct {
	Account string `query:"account" doc:"account that owns the entries; if empty, the provider, or the caller's own account if it has one"`
	Domain  string `query:"domain" doc:"only entries that apply to this customer domain"`
}

// ListQuery chooses entries.
type ListQuery struct {
	ListOwner
	All  bool   `query:"all" doc:"include the entries of all accounts"`
	List string `query:"list" enum:"block,allow" doc:"filter by list; both if empty"`
	Whom string `query:"whom" doc:"only entries that match this sender, domain, client or network"`
}

// whomOf reads whom an entry is to be about, with international domains as people write them.
func whomOf(text string) (lists.Whom, error) {
	w, err := lists.ParseWhom(idn.Address(pasted(text)))
	if err != nil {
		return "", invalid(err)
	}
	return w, nil
}

// listKey says whose an entry is, and keeps a caller with an account to his own. A domain's entry
// may be older than the domain's way to another account.
func (s *Server) listKey(c Caller, account, domain string, whom lists.Whom) (lists.Key, error) {
	k := lists.Key{Account: c.Account, Whom: whom}
	if account != "" {
		login, err := loginOf(account)
		if err != nil {
			return k, err
		}
		if !c.sees(login) {
			return k, c.notHis()
		}
		k.Account = login
	}
	if domain == "" {
		return k, nil
	}
	var err error
	if k.Domain, err = domainNameOf(domain); err != nil {
		return k, err
	}
	if k.Account != "" {
		if e, err := s.deps.Node.Lists().Entry(k); e != nil && err == nil {
			return k, nil
		}
	}
	d, err := s.domain(domain)
	if c.Account != "" && (err != nil || d.Login != c.Account) {
		return k, c.notHis()
	}
	if err == nil && k.Account == "" {
		k.Account = d.Login
	}
	return k, err
}

func (s *Server) listEntries(ctx context.Context, in *struct {
	ListQuery
	Limit int `query:"limit" minimum:"0" doc:"maximum number of results; 0 for no limit"`
}) (*huma.StreamResponse, error) {
	seq, err := s.entries(callerOf(ctx), &in.ListQuery)
	if err != nil {
		return nil, err
	}
	return list(s, seq, in.Limit, func(e lists.Entry) any { return entryOut(&e) }), nil
}

// entries gives those in force that were asked for.
func (s *Server) entries(c Caller, in *ListQuery) (func(errp *error) iter.Seq[lists.Entry], error) {
	var whom lists.Whom
	if in.Whom != "" {
		var err error
		if whom, err = whomOf(in.Whom); err != nil {
			return nil, err
		}
	}
	k, err := s.listKey(c, in.Account, in.Domain, "")
	if err != nil {
		return nil, err
	}
	if in.Account != "" {
		acct, err := s.deps.Node.Directory().Account(k.Account)
		if _, err := found(acct, err, "account", k.Account); err != nil {
			return nil, err
		}
	}
	now := s.deps.Node.Now()
	return func(errp *error) iter.Seq[lists.Entry] {
		all := pages(pageRows, func(last *lists.Entry, err *error) iter.Seq[lists.Entry] {
			after := lists.Key{}
			if last != nil {
				after = last.Key()
			}
			if in.All && k.Account == "" {
				return s.deps.Node.Lists().All(after, err)
			}
			return s.deps.Node.Lists().Entries(k.Account, after, err)
		}, errp)
		return func(yield func(lists.Entry) bool) {
			for e := range all {
				if k.Domain != "" && e.Domain != k.Domain || in.List != "" && in.List != e.Verb() || whom != "" && !e.Whom.Covers(whom) || !e.InForce(now) {
					continue
				}
				if !yield(e) {
					return
				}
			}
		}
	}, nil
}

func entryOut(e *lists.Entry) *wire.ListEntry {
	if e.Whom == "" {
		return nil
	}
	return &wire.ListEntry{Whom: string(e.Whom), List: e.Verb(), Account: e.Account, Domain: e.Domain, Final: e.Final, Reason: e.Reason,
		Until: e.Until.Std(), By: e.By, At: e.At.Std()}
}

func (s *Server) putEntry(ctx context.Context, in *struct{ Body wire.ListPut }) (*body[wire.ListDone], error) {
	b, c := &in.Body, callerOf(ctx)
	whom, err := whomOf(b.Whom)
	if err != nil {
		return nil, err
	}
	k, err := s.listKey(c, string(b.Account), string(b.Domain), whom)
	if err != nil {
		return nil, err
	}
	if err := checkUntil(b.Until); err != nil {
		return nil, err
	}
	e := lists.Entry{Account: k.Account, Domain: k.Domain, Whom: whom, Allow: b.List == wire.ListAllow, Final: b.Final, Reason: b.Reason, Until: s.until(b.Until)}
	if !b.Sure {
		if err := s.surprise(c, &e); err != nil {
			return nil, err
		}
	}
	if b.DryRun {
		old, err := s.deps.Node.Lists().Entry(k)
		if err != nil && mail.KindOf(err) != mail.Broken {
			return nil, err
		}
		return &body[wire.ListDone]{wire.ListDone{Entry: *entryOut(&e), Was: entryOut(cmp.Or(old, &lists.Entry{}))}}, nil
	}
	return s.putLists(ctx, lists.Item{Entry: e})
}

func (s *Server) putLists(ctx context.Context, it lists.Item) (*body[wire.ListDone], error) {
	done, err := s.deps.Node.PutLists(ctx, lists.Put{Items: []lists.Item{it}, By: callerOf(ctx).Name})
	if err == nil && len(done) != 1 {
		err = fmt.Errorf("the node returned %d results for one entry", len(done))
	}
	if err == nil {
		err = done[0].Err()
	}
	if err != nil {
		return nil, err
	}
	return &body[wire.ListDone]{wire.ListDone{Entry: *entryOut(&done[0].Entry), Was: entryOut(&done[0].Was)}}, nil
}

// surprise refuses what whoever says it may not mean: to block a customer of the provider's, or
// half the world.
func (s *Server) surprise(c Caller, e *lists.Entry) error {
	sure := func(why string) error {
		return mail.Fail(mail.Conflict, why+"; confirm that this is intended (--force)")
	}
	if why := e.Whom.Wide(); why != "" {
		return sure(why)
	}
	if e.Allow {
		return nil
	}
	dir := s.deps.Node.Directory()
	if n, ok := e.Whom.Network(); ok {
		login, a, err := dir.InNetwork(n)
		if err != nil || login == "" || !c.sees(login) { // what others have is not told
			return err
		}
		return sure(fmt.Sprintf("%s is a fixed IP address of customer %s, whose mail would be rejected", a, login))
	}
	name := mail.Domain(e.Whom[strings.LastIndexByte(string(e.Whom), '@')+1:])
	for _, own := range dir.Provider {
		if own == name && c.Account == "" {
			return sure(fmt.Sprintf("%s is the provider's own domain", name))
		}
	}
	d, err := dir.Domain(name)
	if err != nil || d == nil || !c.sees(d.Login) {
		return nil
	}
	return sure(fmt.Sprintf("%s is a domain of customer %s", name, d.Login))
}

func (s *Server) removeEntry(ctx context.Context, in *struct {
	ListOwner
	Whom   string `query:"whom" required:"true"`
	List   string `query:"list" enum:"block,allow" doc:"remove the entry only if it is on this list; either list if empty"`
	Reason string `query:"reason" maxLength:"500" doc:"reason to record in the audit log"`
}) (*body[wire.ListDone], error) {
	whom, err := whomOf(in.Whom)
	if err != nil {
		return nil, err
	}
	k, err := s.listKey(callerOf(ctx), in.Account, in.Domain, whom)
	if err != nil {
		return nil, err
	}
	e, err := s.deps.Node.Lists().Entry(k)
	if err != nil && mail.KindOf(err) != mail.Broken {
		return nil, err
	}
	if e != nil && in.List != "" && in.List != e.Verb() {
		return nil, mail.Fail(mail.NotFound, fmt.Sprintf("the entry for %s is not on the %slist; it is on the %slist", k, in.List, e.Verb()))
	}
	return s.putLists(ctx, lists.Item{Remove: true, Entry: lists.Entry{Account: k.Account, Domain: k.Domain, Whom: whom, Reason: in.Reason}})
}

func (s *Server) exportEntries(ctx context.Context, in *ListQuery) (*huma.StreamResponse, error) {
	seq, err := s.entries(callerOf(ctx), in)
	if err != nil {
		return nil, err
	}
	return &huma.StreamResponse{Body: func(hctx huma.Context) {
		_, w := humago.Unwrap(hctx)
		hctx.SetHeader("Content-Type", "text/csv; charset=utf-8")
		out := s.newLines(w)
		table := textfile.NewWriter(out.buf)
		table.Write(lists.Columns())
		var err error
		for e := range seq(&err) {
			if table.Write(e.Cells()) != nil {
				break
			}
		}
		if mail.KindOf(err) == mail.Broken {
			s.log.Error("list export skipped a corrupt record", "error", err)
			err = nil
		}
		if err = cmp.Or(err, table.Flush()); err != nil {
			s.log.Error("list export interrupted", "error", err)
			panic(http.ErrAbortHandler) // nobody may take it for whole
		}
		out.flush()
	}}, nil
}

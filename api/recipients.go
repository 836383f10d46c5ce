package api

import (
	"context"
	"fmt"
	"iter"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/filter/learned"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// maxRecipientsBody has room for a list of learned.MaxList addresses of a usual length.
const maxRecipientsBody = 8 << 20

func (s *Server) registerRecipients(a huma.API) {
	const tag, path = "recipients", "/domains/{domain}/recipients"
	register(a, forAccount(ofDomain, call("GET", path, tag, "list-recipients", "List a domain's known recipients, as JSON lines of KnownRecipient", ScopeRead)), s.listRecipients)
	register(a, forAccount(ofDomain, call("GET", path+"/{address}", tag, "get-recipient", "Get the verification status of a recipient", ScopeRead)), s.getRecipient)
	register(a, forAccount(ofDomain, call("GET", "/domains/{domain}/recipients-summary", tag, "get-recipients", "Get a summary of a domain's recipient list and callout results", ScopeRead)), s.getRecipients)
	put := forAccount(ofDomain, call("PUT", path, tag, "put-recipients", "Replace a domain's recipient list", ScopeAdmin))
	put.MaxBodyBytes = maxRecipientsBody
	register(a, put, s.putRecipients)
	register(a, forAccount(ofDomain, call("PATCH", path, tag, "change-recipients", "Add or remove listed recipients, or clear cached callout results", ScopeAdmin)), s.patchRecipients)
}

func recipientOut(local string, d *directory.Domain, r learned.Recipient) wire.KnownRecipient {
	h := r.Heard
	return wire.KnownRecipient{Address: learned.AddressOf(local, d.Name), Standing: r.Standing().String(), Listed: r.Listed,
		Since: h.Since.Std(), Until: h.Until().Std(), Words: h.Words}
}

func (s *Server) listRecipients(_ context.Context, in *struct {
	DomainPath
	Page
	Listed bool `query:"listed" doc:"only addresses on the customer's recipient list"`
}) (*huma.StreamResponse, error) {
	d, err := s.domain(in.Domain)
	if err != nil {
		return nil, err
	}
	var after string
	if in.After != "" {
		if after, err = localIn(in.After, d.Name); err != nil {
			return nil, err
		}
	}
	since := s.serverSince(d)
	seq := func(errp *error) iter.Seq[learned.Named] {
		return func(yield func(learned.Named) bool) {
			for {
				page, err := s.deps.Node.Remembered().Recipients(d.Login, d.Name, after, pageRows, s.deps.Node.Now())
				if err != nil || len(page) == 0 {
					*errp = err
					return
				}
				for _, n := range page {
					if (n.Listed || !in.Listed) && !yield(n) {
						return
					}
				}
				after = page[len(page)-1].Local
			}
		}
	}
	return list(s, seq, in.Limit, func(n learned.Named) any {
		return recipientOut(n.Local, d, learned.Recipient{Listed: n.Listed, Heard: n.Heard}.Since(since))
	}), nil
}

func (s *Server) getRecipient(_ context.Context, in *struct {
	DomainPath
	Address string `path:"address" doc:"an email address or local part"`
}) (*body[wire.KnownRecipient], error) {
	d, err := s.domain(in.Domain)
	if err != nil {
		return nil, err
	}
	local, err := localIn(in.Address, d.Name)
	if err != nil {
		return nil, err
	}
	r, err := s.deps.Node.Remembered().Recipient(d.Login, learned.AddressOf(local, d.Name), s.deps.Node.Now())
	return &body[wire.KnownRecipient]{recipientOut(local, d, r.Since(s.serverSince(d)))}, err
}

// serverSince is from when on a domain surely has the server that it has now: the filter forgets what others said
// before.
func (s *Server) serverSince(d *directory.Domain) mail.Time {
	if a, err := s.deps.Node.Directory().Account(d.Login); err == nil && a != nil {
		return max(d.Changed, a.Changed)
	}
	return d.Changed
}

func (s *Server) getRecipients(_ context.Context, in *DomainPath) (*body[wire.Recipients], error) {
	d, err := s.domain(in.Domain)
	if err != nil {
		return nil, err
	}
	m, err := s.deps.Node.Remembered().Domain(d.Login, d.Name, s.deps.Node.Now())
	m = m.Since(s.serverSince(d))
	return &body[wire.Recipients]{wire.Recipients{Domain: d.Name, Login: d.Login, Listed: m.List.Addresses, Changed: m.List.Changed.Std(), By: m.List.By,
		Server: m.Server.Habit.String(), Since: m.Server.Since.Std(), Until: m.Server.Until().Std(), Words: m.Server.Words}}, err
}

func (s *Server) putRecipients(ctx context.Context, in *struct {
	DomainPath
	Body wire.RecipientsList
}) (*body[wire.RecipientsChanged], error) {
	return s.changeRecipients(ctx, in.Domain, in.Body.Addresses, nil, nil, learned.Change{Replace: true})
}

func (s *Server) patchRecipients(ctx context.Context, in *struct {
	DomainPath
	Body wire.RecipientsPatch
}) (*body[wire.RecipientsChanged], error) {
	b := &in.Body
	return s.changeRecipients(ctx, in.Domain, b.Add, b.Remove, b.Reset, learned.Change{ForgetAll: b.ResetAll})
}

func (s *Server) changeRecipients(ctx context.Context, domain string, add, remove, forget []string, c learned.Change) (*body[wire.RecipientsChanged], error) {
	d, err := s.domain(domain)
	if err != nil {
		return nil, err
	}
	if d.Kind == directory.KindBox && len(add) > 0 { // who adds one here would think that it gets mail
		return nil, mail.Fail(mail.Invalid, fmt.Sprintf("domain %s is a mailbox domain with its own address list; use: bsmtpd domain set %[1]s --add-address NAME", d.Name))
	}
	for _, part := range []struct {
		to   *[]string
		from []string
	}{{&c.Add, add}, {&c.Remove, remove}, {&c.Forget, forget}} {
		for _, a := range part.from {
			local, err := localIn(a, d.Name)
			if err == nil && local == "*" && part.to == &c.Add {
				err = mail.Fail(mail.Invalid, fmt.Sprintf("the wildcard %s@%s is not allowed in a recipient list; list each address, or use no list to verify recipients with the customer's server", local, d.Name))
			}
			if err != nil {
				return nil, err
			}
			*part.to = append(*part.to, local)
		}
	}
	c.By, c.Domain = callerOf(ctx).Name, d.Name
	done, err := s.deps.Node.ChangeRecipients(ctx, c)
	if err != nil {
		return nil, err
	}
	out := wire.RecipientsChanged{Added: done.Added, Removed: done.Removed, Reset: done.Forgotten, Listed: done.Listed}
	if len(add) > 0 {
		out.NoEffect = s.inertList(d)
	}
	return &body[wire.RecipientsChanged]{out}, nil
}

// localIn reads an address at a domain, or a local part alone, in the form of learned.Local.
func localIn(text string, domain mail.Domain) (string, error) {
	text = strings.TrimSpace(text)
	if !strings.Contains(text, "@") {
		text += "@" + string(domain)
	}
	a, err := mail.ParseAddress(idn.Address(text))
	if err != nil {
		return "", invalid(err)
	}
	if a.Domain() != domain {
		return "", mail.Fail(mail.Invalid, fmt.Sprintf("%s is not an address in domain %s", a, domain))
	}
	return learned.Local(a), nil
}

package accounts

import (
	"context"
	"iter"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/directory"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/filter/ldapsync/sources"
	"bsmtpd/filter/learned"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// maxRecipientsBody is large enough for a list of learned.MaxListSize addresses of typical length.
const maxRecipientsBody = 8 << 20

// RecipientHandler serves the known recipients of a domain.
type RecipientHandler struct {
	Node Node

	Settings *SettingsHandler
	Streams  *endpoint.Streamer
}

// Register adds the handler's endpoints to the API.
func (h *RecipientHandler) Register(a huma.API) {
	const path = "/domains/{domain}/recipients"
	byDomain := endpoint.NewGroup(a, "recipients").ForAccount(endpoint.ByDomain)
	byDomain.WithReadScope().Handle("GET", path, "list-recipients", "List a domain's known recipients, as JSON lines of KnownRecipient", h.listRecipients)
	byDomain.WithReadScope().Handle("GET", path+"/{address}", "get-recipient", "Get the verification status of a recipient", h.getRecipient)
	byDomain.WithReadScope().Handle("GET", "/domains/{domain}/recipients-summary", "get-recipients",
		"Get a summary of a domain's recipient list and callout results", h.getSummary)
	byDomain.WithMaxBody(maxRecipientsBody).Handle("PUT", path, "put-recipients", "Replace a domain's recipient list", h.putRecipients)
	byDomain.WithMaxBody(maxRecipientsBody).Handle("PATCH", path, "change-recipients",
		"Add or remove listed recipients, or clear cached callout results", h.patchRecipients)
}

// recipientToWire converts a recipient. synced holds the sorted local parts that come from LDAP.
func recipientToWire(local string, d *directory.Domain, r learned.Recipient, synced []string) wire.KnownRecipient {
	v := r.Verification
	_, isSynced := slices.BinarySearch(synced, local)
	return wire.KnownRecipient{Address: learned.AddressOf(local, d.Name), Standing: r.Status().String(), Listed: r.Listed, LDAP: isSynced,
		Since: v.Since.Std(), Until: v.Expiry().Std(), Words: v.ReplyText}
}

func (h *RecipientHandler) listRecipients(_ context.Context, in *struct {
	endpoint.DomainPath
	endpoint.Page
	Listed bool `query:"listed" doc:"only addresses on the customer's recipient list"`
}) (*huma.StreamResponse, error) {
	d, err := endpoint.LookupDomain(h.Node.Directory(), in.Domain)
	if err != nil {
		return nil, err
	}
	var after string
	if in.After != "" {
		if after, err = parseLocalPart(in.After, d.Name); err != nil {
			return nil, err
		}
	}
	synced, err := LDAPSources(h.Node.Learned()).Synced(sources.Key{Login: d.Login, Domain: d.Name})
	if err != nil {
		return nil, err
	}
	since := ServerChangedAt(h.Node.Directory(), d)
	seq := func(errp *error) iter.Seq[learned.RecipientEntry] {
		return func(yield func(learned.RecipientEntry) bool) {
			for {
				page, err := h.Node.Learned().Recipients(d.Login, d.Name, after, endpoint.PageSize, h.Node.Now())
				if err != nil || len(page) == 0 {
					*errp = err
					return
				}
				for _, entry := range page {
					if (entry.Listed || !in.Listed) && !yield(entry) {
						return
					}
				}
				after = page[len(page)-1].Local
			}
		}
	}
	return endpoint.List(h.Streams, seq, in.Limit, func(entry learned.RecipientEntry) any {
		return recipientToWire(entry.Local, d, learned.Recipient{Listed: entry.Listed, Verification: entry.Verification}.DiscardBefore(since), synced)
	}), nil
}

func (h *RecipientHandler) getRecipient(_ context.Context, in *struct {
	endpoint.DomainPath
	Address string `path:"address" doc:"an email address or local part"`
}) (*endpoint.Response[wire.KnownRecipient], error) {
	d, err := endpoint.LookupDomain(h.Node.Directory(), in.Domain)
	if err != nil {
		return nil, err
	}
	local, err := parseLocalPart(in.Address, d.Name)
	if err != nil {
		return nil, err
	}
	synced, err := LDAPSources(h.Node.Learned()).Synced(sources.Key{Login: d.Login, Domain: d.Name})
	if err != nil {
		return nil, err
	}
	r, err := h.Node.Learned().Recipient(d.Login, learned.AddressOf(local, d.Name), h.Node.Now())
	return endpoint.Respond(recipientToWire(local, d, r.DiscardBefore(ServerChangedAt(h.Node.Directory(), d)), synced)), err
}

// ServerChangedAt returns the last time that a domain's mail server may have changed. The filter discards older
// callout results, because they may have come from a different server.
func ServerChangedAt(dir directory.Reader, d *directory.Domain) mail.Time {
	if a, err := dir.Account(d.Login); err == nil && a != nil {
		return max(d.Changed, a.Changed)
	}
	return d.Changed
}

func (h *RecipientHandler) getSummary(_ context.Context, in *endpoint.DomainPath) (*endpoint.Response[wire.Recipients], error) {
	d, err := endpoint.LookupDomain(h.Node.Directory(), in.Domain)
	if err != nil {
		return nil, err
	}
	state, err := h.Node.Learned().Domain(d.Login, d.Name, h.Node.Now())
	if err != nil {
		return nil, err
	}
	state = state.DiscardBefore(ServerChangedAt(h.Node.Directory(), d))
	source, err := LDAPSources(h.Node.Learned()).Source(sources.Key{Login: d.Login, Domain: d.Name})
	if err != nil {
		return nil, err
	}
	counts, err := h.Node.Learned().DomainHarvest(d.Login, d.Name)
	return endpoint.Respond(wire.Recipients{Domain: d.Name, Login: d.Login, Listed: state.List.Addresses, Changed: state.List.Changed.Std(), By: state.List.By,
		Server: state.Server.Behavior.String(), Since: state.Server.Since.Std(), Until: state.Server.Expiry().Std(), Words: state.Server.ReplyText,
		LDAP: h.Settings.ldapToWire(source), HarvestProtection: counts.Exceeds(h.Node.Now(), learned.HarvestDomainThreshold)}), err
}

func (h *RecipientHandler) putRecipients(ctx context.Context, in *struct {
	endpoint.DomainPath
	Body wire.RecipientsList
}) (*endpoint.Response[wire.RecipientsChanged], error) {
	return h.changeRecipients(ctx, in.Domain, in.Body.DryRun, in.Body.Addresses, nil, nil, learned.ChangeRecipients{Replace: true})
}

func (h *RecipientHandler) patchRecipients(ctx context.Context, in *struct {
	endpoint.DomainPath
	Body wire.RecipientsPatch
}) (*endpoint.Response[wire.RecipientsChanged], error) {
	b := &in.Body
	return h.changeRecipients(ctx, in.Domain, false, b.Add, b.Remove, b.Reset, learned.ChangeRecipients{ForgetAll: b.ResetAll})
}

func (h *RecipientHandler) changeRecipients(ctx context.Context, domain mail.Domain, dryRun bool, add, remove, forget []string,
	c learned.ChangeRecipients) (*endpoint.Response[wire.RecipientsChanged], error) {
	d, err := endpoint.LookupDomain(h.Node.Directory(), domain)
	if err != nil {
		return nil, err
	}
	if d.Kind == directory.KindMailbox && len(add) > 0 { // adding it here would not make the address receive mail
		return nil, mail.Failf(mail.Invalid, "domain %s is a mailbox domain with its own address list; use: bsmtpd domain set %[1]s --add-address NAME", d.Name)
	}
	for _, part := range []struct {
		dst *[]string
		src []string
	}{{&c.Add, add}, {&c.Remove, remove}, {&c.Forget, forget}} {
		for _, a := range part.src {
			local, err := parseLocalPart(a, d.Name)
			if err == nil && local == "*" && part.dst == &c.Add {
				err = mail.Failf(mail.Invalid, "the wildcard %s@%s is not allowed in a recipient list; list each address, or use no list to verify recipients with the customer's server", local, d.Name)
			}
			if err != nil {
				return nil, err
			}
			*part.dst = append(*part.dst, local)
		}
	}
	c.By, c.Domain = endpoint.CallerOf(ctx).Name, d.Name
	target, err := h.Streams.NewTarget(dryRun)
	if err != nil {
		return nil, err
	}
	var out wire.RecipientsChanged
	for _, part := range splitChange(c) {
		result, err := command.Propose(ctx, target, part)
		if err != nil && out.Added+out.Removed > 0 {
			const format = "the change stopped after %d addresses were added and %d removed: %w"
			err = mail.Failf(mail.KindOf(err), format, out.Added, out.Removed, err)
		}
		if err != nil {
			return nil, err
		}
		out.Added += result.Added
		out.Removed += result.Removed
		out.Reset += result.Forgotten
		out.Listed = result.Listed
	}
	if len(add) > 0 {
		out.NoEffect = h.Settings.listNoEffect(d)
	}
	return endpoint.Respond(out), nil
}

// splitChange divides a change into commands of at most learned.MaxChanges addresses, which together have its effect.
func splitChange(c learned.ChangeRecipients) (parts []learned.ChangeRecipients) {
	if c.Replace || len(c.Add)+len(c.Remove)+len(c.Forget) <= learned.MaxChanges {
		return []learned.ChangeRecipients{c}
	}
	for locals := range slices.Chunk(c.Add, learned.MaxChanges) {
		parts = append(parts, learned.ChangeRecipients{By: c.By, Domain: c.Domain, Add: locals})
	}
	for locals := range slices.Chunk(c.Remove, learned.MaxChanges) {
		parts = append(parts, learned.ChangeRecipients{By: c.By, Domain: c.Domain, Remove: locals})
	}
	for locals := range slices.Chunk(c.Forget, learned.MaxChanges) {
		parts = append(parts, learned.ChangeRecipients{By: c.By, Domain: c.Domain, Forget: locals})
	}
	parts[len(parts)-1].ForgetAll = c.ForgetAll
	return parts
}

// parseLocalPart parses an address in domain, or a bare local part, and returns it as normalized by
// learned.LocalPart.
func parseLocalPart(text string, domain mail.Domain) (string, error) {
	text = strings.TrimSpace(text)
	if !strings.Contains(text, "@") {
		text += "@" + string(domain)
	}
	a, err := mail.ParseAddress(idn.AddressToASCII(text))
	if err != nil {
		return "", endpoint.Invalid(err)
	}
	if a.Domain() != domain {
		return "", mail.Failf(mail.Invalid, "%s is not an address in domain %s", a, domain)
	}
	return learned.LocalPart(a), nil
}

// Code generated from methods.txt by "go test ./api -run TestGeneratedClient -update". DO NOT EDIT.

package client

import (
	"context"
	"iter"
	"net/http"
	"net/url"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Domains calls GET /domains to list all domains or an account's domains. Domains are sorted by name, which is also the
// cursor. An empty login selects all accounts.
func (c *Client) Domains(ctx context.Context, login mail.Login, p Page) iter.Seq2[wire.Domain, error] {
	q := p.query()
	add(q, "account", login)
	return c.list[wire.Domain](ctx, "/domains", q)
}

// Domain calls GET /domains/{domain} to get a domain.
func (c *Client) Domain(ctx context.Context, name mail.Domain) (wire.Domain, error) {
	return c.get[wire.Domain](ctx, "/domains/"+esc(name), nil)
}

// AddDomain calls POST /domains to add a domain. It fails if the domain exists.
func (c *Client) AddDomain(ctx context.Context, d wire.Domain) (wire.Put, error) {
	return c.post[wire.Put](ctx, "/domains", nil, d)
}

// SetDomain calls PATCH /domains/{domain} to update fields of a domain.
func (c *Client) SetDomain(ctx context.Context, name mail.Domain, p wire.DomainPatch) (wire.Put, error) {
	return c.call[wire.Put](ctx, http.MethodPatch, "/domains/"+esc(name), nil, p)
}

// RemoveDomain calls DELETE /domains/{domain} to remove a domain; its queued mail stays with the account, and its keys,
// forwards and mirror are kept for spool.trash_retention.
func (c *Client) RemoveDomain(ctx context.Context, name mail.Domain) error {
	return c.exec(ctx, http.MethodDelete, "/domains/"+esc(name), nil, nil)
}

// CheckDomain calls GET /domains/{domain}/check to check a domain's MX records and where its mail is delivered.
func (c *Client) CheckDomain(ctx context.Context, name mail.Domain) (wire.DomainCheck, error) {
	return c.get[wire.DomainCheck](ctx, "/domains/"+esc(name)+"/check", nil)
}

// Recipient calls GET /domains/{domain}/recipients/{address} to get the verification status of a recipient.
func (c *Client) Recipient(ctx context.Context, domain mail.Domain, address string) (wire.KnownRecipient, error) {
	return c.get[wire.KnownRecipient](ctx, "/domains/"+esc(domain)+"/recipients/"+esc(address), nil)
}

// RecipientsSummary calls GET /domains/{domain}/recipients-summary to get a summary of a domain's recipient list and
// callout results.
func (c *Client) RecipientsSummary(ctx context.Context, domain mail.Domain) (wire.Recipients, error) {
	return c.get[wire.Recipients](ctx, "/domains/"+esc(domain)+"/recipients-summary", nil)
}

// PutRecipients calls PUT /domains/{domain}/recipients to replace a domain's recipient list.
func (c *Client) PutRecipients(ctx context.Context, domain mail.Domain, l wire.RecipientsList) (wire.RecipientsChanged, error) {
	return c.call[wire.RecipientsChanged](ctx, http.MethodPut, "/domains/"+esc(domain)+"/recipients", nil, l)
}

// ChangeRecipients calls PATCH /domains/{domain}/recipients to add or remove listed recipients, or clear cached callout
// results.
func (c *Client) ChangeRecipients(ctx context.Context, domain mail.Domain, p wire.RecipientsPatch) (wire.RecipientsChanged, error) {
	return c.call[wire.RecipientsChanged](ctx, http.MethodPatch, "/domains/"+esc(domain)+"/recipients", nil, p)
}

// LDAP calls GET /domains/{domain}/ldap to get the LDAP source of a domain's recipient list, and the outcome of its
// last sync.
func (c *Client) LDAP(ctx context.Context, domain mail.Domain) (wire.LDAPSource, error) {
	return c.get[wire.LDAPSource](ctx, "/domains/"+esc(domain)+"/ldap", nil)
}

// PutLDAP calls PUT /domains/{domain}/ldap to set the LDAP source of a domain's recipient list, and sync it; the source
// is saved even if the sync fails.
func (c *Client) PutLDAP(ctx context.Context, domain mail.Domain, p wire.PutLDAP) (wire.LDAPSource, error) {
	return c.call[wire.LDAPSource](ctx, http.MethodPut, "/domains/"+esc(domain)+"/ldap", nil, p)
}

// RemoveLDAP calls DELETE /domains/{domain}/ldap to stop syncing a domain's recipient list from LDAP, and keep its
// addresses.
func (c *Client) RemoveLDAP(ctx context.Context, domain mail.Domain) error {
	return c.exec(ctx, http.MethodDelete, "/domains/"+esc(domain)+"/ldap", nil, nil)
}

// SyncLDAP calls POST /domains/{domain}/ldap/sync to sync a domain's recipient list from LDAP, waiting up to 20 seconds
// for the outcome.
func (c *Client) SyncLDAP(ctx context.Context, domain mail.Domain, s wire.SyncLDAP) (wire.LDAPSource, error) {
	return c.post[wire.LDAPSource](ctx, "/domains/"+esc(domain)+"/ldap/sync", nil, s)
}

// DomainFilter calls GET /domains/{domain}/filter to get a domain's spam filter settings.
func (c *Client) DomainFilter(ctx context.Context, name mail.Domain) (wire.EffectiveFilter, error) {
	return c.get[wire.EffectiveFilter](ctx, "/domains/"+esc(name)+"/filter", nil)
}

// SetLifetimes calls PATCH /domains/{domain}/ages to set a domain's delay warning time and queue lifetime.
func (c *Client) SetLifetimes(ctx context.Context, name mail.Domain, p wire.LifetimesPatch) (wire.DomainLifetimes, error) {
	return c.call[wire.DomainLifetimes](ctx, http.MethodPatch, "/domains/"+esc(name)+"/ages", nil, p)
}

// DNSStatus calls GET /dns to get the DNS monitoring status, including whether notifications are on hold.
func (c *Client) DNSStatus(ctx context.Context) (wire.DNSStatus, error) {
	return c.get[wire.DNSStatus](ctx, "/dns", nil)
}

// DNSDomains calls GET /dns/domains to list domains with incorrect or unknown DNS; the cursor is LOGIN/DOMAIN. login
// and state are optional filters.
func (c *Client) DNSDomains(ctx context.Context, login mail.Login, state string, p Page) iter.Seq2[wire.DNSDomain, error] {
	q := p.query()
	add(q, "account", login)
	add(q, "state", state)
	return c.list[wire.DNSDomain](ctx, "/dns/domains", q)
}

// DNSDomain calls GET /domains/{domain}/dns to get a domain's monitored DNS records: actual values, expected values and
// notifications sent. If live is true, the records are also looked up now.
func (c *Client) DNSDomain(ctx context.Context, name mail.Domain, live bool) (wire.DNSDomain, error) {
	q := url.Values{}
	set(q, "dns", live)
	return c.get[wire.DNSDomain](ctx, "/domains/"+esc(name)+"/dns", q)
}

// DecideDNS calls POST /dns/actions to send or skip pending DNS notifications, or recheck all domains.
func (c *Client) DecideDNS(ctx context.Context, d wire.DNSAction) error {
	return c.exec(ctx, http.MethodPost, "/dns/actions", nil, d)
}

// Forwards calls GET /accounts/{login}/forwards to list an account's forwards.
func (c *Client) Forwards(ctx context.Context, login mail.Login, p Page) iter.Seq2[wire.Forward, error] {
	return c.list[wire.Forward](ctx, "/accounts/"+esc(login)+"/forwards", p.query())
}

// AllForwards calls GET /forwards to list the forwards of all accounts.
func (c *Client) AllForwards(ctx context.Context) iter.Seq2[wire.Forward, error] {
	return c.list[wire.Forward](ctx, "/forwards", nil)
}

// ResumeForward calls POST /forwards/{from}/resume to resume skipped destinations of a forward.
func (c *Client) ResumeForward(ctx context.Context, from string, req wire.ResumeForward) (wire.ResumeForwardResult, error) {
	return c.post[wire.ResumeForwardResult](ctx, "/forwards/"+esc(from)+"/resume", nil, req)
}

// RemoveForward calls DELETE /forwards/{from} to remove a forward.
func (c *Client) RemoveForward(ctx context.Context, from string) error {
	return c.exec(ctx, http.MethodDelete, "/forwards/"+esc(from), nil, nil)
}

// Mirrors calls GET /mirrors to list domains with a mirror (encrypted copies of their mail). If of is not empty, it
// selects one account.
func (c *Client) Mirrors(ctx context.Context, of mail.Login) iter.Seq2[wire.Mirror, error] {
	q := url.Values{}
	add(q, "account", of)
	return c.list[wire.Mirror](ctx, "/mirrors", q)
}

// Mirror calls GET /domains/{domain}/mirror to get a domain's mirror and the available options. It also succeeds if the
// mirror is disabled.
func (c *Client) Mirror(ctx context.Context, domain mail.Domain) (wire.Mirror, error) {
	return c.get[wire.Mirror](ctx, "/domains/"+esc(domain)+"/mirror", nil)
}

// SetMirror calls PUT /domains/{domain}/mirror to enable a domain's mirror, or change its retention period or password.
func (c *Client) SetMirror(ctx context.Context, domain mail.Domain, set wire.SetMirror) (wire.Mirror, error) {
	return c.call[wire.Mirror](ctx, http.MethodPut, "/domains/"+esc(domain)+"/mirror", nil, set)
}

// RemoveMirror calls DELETE /domains/{domain}/mirror to disable a domain's mirror and destroy its copies. destroy must
// be true if the mirror has copies.
func (c *Client) RemoveMirror(ctx context.Context, domain mail.Domain, destroy bool) (wire.Mirror, error) {
	q := url.Values{}
	set(q, "destroy", destroy)
	return c.call[wire.Mirror](ctx, http.MethodDelete, "/domains/"+esc(domain)+"/mirror", q, nil)
}

// SendMirror calls POST /domains/{domain}/mirror/send to redeliver mirrored mail from a time range in the background;
// get-mirror reports the progress.
func (c *Client) SendMirror(ctx context.Context, domain mail.Domain, ask wire.SendMirror) (wire.MirrorCount, error) {
	return c.post[wire.MirrorCount](ctx, "/domains/"+esc(domain)+"/mirror/send", nil, ask)
}

// DomainRemoval calls GET /domains/{domain}/removal to preview which data would be retained, and until when, if the
// domain were removed or moved to another account.
func (c *Client) DomainRemoval(ctx context.Context, name mail.Domain) (wire.RemovedDomain, error) {
	return c.get[wire.RemovedDomain](ctx, "/domains/"+esc(name)+"/removal", nil)
}

// RemovedDomains calls GET /removed-domains to list domains whose data is retained for a former owner. An empty login
// selects all accounts.
func (c *Client) RemovedDomains(ctx context.Context, login mail.Login) iter.Seq2[wire.RemovedDomain, error] {
	q := url.Values{}
	add(q, "account", login)
	return c.list[wire.RemovedDomain](ctx, "/removed-domains", q)
}

// PurgeDomain calls DELETE /removed-domains/{login}/{domain} to purge the retained data of a removed domain.
func (c *Client) PurgeDomain(ctx context.Context, login mail.Login, name mail.Domain) error {
	return c.exec(ctx, http.MethodDelete, "/removed-domains/"+esc(login)+"/"+esc(name), nil, nil)
}

// SetAddressRoute calls PUT /domains/{domain}/address-routes to test a route for some addresses of a domain, and save
// it if the server accepts them; or remove their route.
func (c *Client) SetAddressRoute(ctx context.Context, d mail.Domain, r wire.AddressRouteRequest) (wire.RouteTestResult, error) {
	return c.call[wire.RouteTestResult](ctx, http.MethodPut, "/domains/"+esc(d)+"/address-routes", nil, r)
}

// SetDomainRoute calls PUT /domains/{domain}/route to test a new route for a domain, and save it if the server accepts
// the domain's mail.
func (c *Client) SetDomainRoute(ctx context.Context, d mail.Domain, r wire.RouteRequest) (wire.RouteTestResult, error) {
	return c.call[wire.RouteTestResult](ctx, http.MethodPut, "/domains/"+esc(d)+"/route", nil, r)
}

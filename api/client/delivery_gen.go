// Code generated from methods.txt by "go test ./api -run TestGeneratedClient -update". DO NOT EDIT.

package client

import (
	"context"
	"fmt"
	"iter"
	"net/http"
	"net/url"

	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// Sources calls GET /delivery/sources to list the source IPs used for delivery to customers, with sample server and
// firewall configuration.
func (c *Client) Sources(ctx context.Context) (wire.Sources, error) {
	return c.get[wire.Sources](ctx, "/delivery/sources", nil)
}

// Announcements calls GET /delivery/announcements to list source IP announcements and their progress.
func (c *Client) Announcements(ctx context.Context) ([]wire.Announcement, error) {
	return c.get[[]wire.Announcement](ctx, "/delivery/announcements", nil)
}

// Announce calls POST /delivery/announcements to notify all customers by email of additional source IPs. A dry run only
// counts the customers.
func (c *Client) Announce(ctx context.Context, a wire.PutAnnouncement) (wire.Announcement, error) {
	return c.post[wire.Announcement](ctx, "/delivery/announcements", nil, a)
}

// Withdraw calls DELETE /delivery/announcements to withdraw a source IP announcement.
func (c *Client) Withdraw(ctx context.Context, address, reason string) error {
	q := url.Values{}
	set(q, "address", address)
	set(q, "reason", reason)
	return c.exec(ctx, http.MethodDelete, "/delivery/announcements", q, nil)
}

// CheckOutbound calls GET /delivery/travel/{domain} to check the route and TLS policy for a remote domain by connecting
// to its mail servers.
func (c *Client) CheckOutbound(ctx context.Context, d mail.Domain) (wire.OutboundCheck, error) {
	return c.get[wire.OutboundCheck](ctx, "/delivery/travel/"+esc(d), nil)
}

// DKIM calls GET /domains/{domain}/dkim to get a domain's DKIM keys and the DNS records to publish.
func (c *Client) DKIM(ctx context.Context, domain string) (wire.DKIM, error) {
	return c.get[wire.DKIM](ctx, "/domains/"+esc(domain)+"/dkim", nil)
}

// AddDKIM calls POST /domains/{domain}/dkim to generate a DKIM key; it becomes active once its DNS record is published.
func (c *Client) AddDKIM(ctx context.Context, domain string, a wire.AddDKIM) (wire.DKIM, error) {
	return c.post[wire.DKIM](ctx, "/domains/"+esc(domain)+"/dkim", nil, a)
}

// ImportDKIM calls PUT /domains/{domain}/dkim/{selector} to import an existing DKIM key; it becomes active once its DNS
// record is published. Importing the same key again is not an error.
func (c *Client) ImportDKIM(ctx context.Context, domain, selector string, k wire.ImportDKIM) (wire.DKIM, error) {
	return c.call[wire.DKIM](ctx, http.MethodPut, "/domains/"+esc(domain)+"/dkim/"+esc(selector), nil, k)
}

// ActivateDKIM calls POST /domains/{domain}/dkim/{selector}/sign to activate a DKIM key whose DNS record is published.
func (c *Client) ActivateDKIM(ctx context.Context, domain, selector string, force bool) error {
	return c.exec(ctx, http.MethodPost, "/domains/"+esc(domain)+"/dkim/"+esc(selector)+"/sign", nil, wire.ActivateDKIM{Force: force})
}

// RemoveDKIM calls DELETE /domains/{domain}/dkim/{selector} to remove a DKIM key; the selector all removes every key of
// the domain.
func (c *Client) RemoveDKIM(ctx context.Context, domain, selector string) error {
	return c.exec(ctx, http.MethodDelete, "/domains/"+esc(domain)+"/dkim/"+esc(selector), nil, nil)
}

// SPF calls GET /domains/{domain}/spf to get a domain's SPF record, its DNS lookup count and the recommended record.
func (c *Client) SPF(ctx context.Context, domain string) (wire.SPF, error) {
	return c.get[wire.SPF](ctx, "/domains/"+esc(domain)+"/spf", nil)
}

// DKIMDomains calls GET /dkim to list domains with DKIM keys, without DNS lookups.
func (c *Client) DKIMDomains(ctx context.Context) iter.Seq2[wire.DKIM, error] {
	return c.list[wire.DKIM](ctx, "/dkim", nil)
}

// Suspensions calls GET /delivery/suspensions to list delivery suspensions.
func (c *Client) Suspensions(ctx context.Context) ([]wire.Suspension, error) {
	return c.get[[]wire.Suspension](ctx, "/delivery/suspensions", nil)
}

// Suspend calls POST /delivery/suspensions to suspend delivery; mail is still accepted and queued.
func (c *Client) Suspend(ctx context.Context, s wire.Suspension) error {
	return c.exec(ctx, http.MethodPost, "/delivery/suspensions", nil, s)
}

// Resume calls DELETE /delivery/suspensions to resume suspended delivery.
func (c *Client) Resume(ctx context.Context, scope string) error {
	q := url.Values{}
	set(q, "scope", scope)
	return c.exec(ctx, http.MethodDelete, "/delivery/suspensions", q, nil)
}

// RelayServers calls GET /accounts/{login}/relay-servers to list an account's servers that may relay outbound mail.
func (c *Client) RelayServers(ctx context.Context, login mail.Login, p Page) iter.Seq2[wire.RelayServer, error] {
	return c.list[wire.RelayServer](ctx, "/accounts/"+esc(login)+"/relay-servers", p.query())
}

// AllRelayServers calls GET /relay/servers to list the servers of all accounts that may relay outbound mail.
func (c *Client) AllRelayServers(ctx context.Context) iter.Seq2[wire.RelayServer, error] {
	return c.list[wire.RelayServer](ctx, "/relay/servers", nil)
}

// PutRelayServer calls PUT /accounts/{login}/relay-servers/{server} to register a sending server by IP address.
func (c *Client) PutRelayServer(ctx context.Context, login mail.Login, server, note string) error {
	return c.exec(ctx, http.MethodPut, "/accounts/"+esc(login)+"/relay-servers/"+esc(server), nil, wire.PutRelayServer{Note: note})
}

// RemoveRelayServer calls DELETE /accounts/{login}/relay-servers/{server} to revoke a server's permission to relay.
func (c *Client) RemoveRelayServer(ctx context.Context, login mail.Login, server string) error {
	return c.exec(ctx, http.MethodDelete, "/accounts/"+esc(login)+"/relay-servers/"+esc(server), nil, nil)
}

// AddRelayServer calls POST /accounts/{login}/relay-servers to add a sending account or one of the account's own IP
// addresses, or request another address.
func (c *Client) AddRelayServer(ctx context.Context, login mail.Login, s wire.AddRelayServer) (wire.AddedRelayServer, error) {
	return c.post[wire.AddedRelayServer](ctx, "/accounts/"+esc(login)+"/relay-servers", nil, s)
}

// RelayRequests calls GET /accounts/{login}/relay-requests to list an account's pending and recently refused requests
// for sending servers.
func (c *Client) RelayRequests(ctx context.Context, login mail.Login) iter.Seq2[wire.RelayRequest, error] {
	return c.list[wire.RelayRequest](ctx, "/accounts/"+esc(login)+"/relay-requests", nil)
}

// PendingRelayRequests calls GET /relay/requests to list the pending requests of all accounts for sending servers.
func (c *Client) PendingRelayRequests(ctx context.Context) iter.Seq2[wire.RelayRequest, error] {
	return c.list[wire.RelayRequest](ctx, "/relay/requests", nil)
}

// WithdrawRelayRequest calls DELETE /accounts/{login}/relay-requests/{ip} to withdraw a pending request for a sending
// server.
func (c *Client) WithdrawRelayRequest(ctx context.Context, login mail.Login, ip string) error {
	return c.exec(ctx, http.MethodDelete, "/accounts/"+esc(login)+"/relay-requests/"+esc(ip), nil, nil)
}

// DecideRelayRequest calls POST /accounts/{login}/relay-requests/{ip}/decision to approve or refuse a request for a
// sending server, and notify the customer.
func (c *Client) DecideRelayRequest(ctx context.Context, login mail.Login, ip string, d wire.RelayDecision) error {
	return c.exec(ctx, http.MethodPost, "/accounts/"+esc(login)+"/relay-requests/"+esc(ip)+"/decision", nil, d)
}

// RelayPool calls GET /relay/pool to list the outbound source IPs and their status.
func (c *Client) RelayPool(ctx context.Context) (wire.RelayPool, error) {
	return c.get[wire.RelayPool](ctx, "/relay/pool", nil)
}

// SetRelayStatus calls PUT /accounts/{login}/relay-servers/{server}/status to set a sending server's reputation status.
// The server "-" is the account itself, authenticated by its password.
func (c *Client) SetRelayStatus(ctx context.Context, login mail.Login, server string, to wire.SetRelayStatus) error {
	return c.exec(ctx, http.MethodPut, "/accounts/"+esc(login)+"/relay-servers/"+esc(server)+"/status", nil, to)
}

// RelayLimits calls GET /accounts/{login}/relay-limits to get an account's sending limits and current usage.
func (c *Client) RelayLimits(ctx context.Context, login mail.Login) (wire.RelayLimits, error) {
	return c.get[wire.RelayLimits](ctx, "/accounts/"+esc(login)+"/relay-limits", nil)
}

// ExplainRelayTo calls GET /relay/explain to diagnose an account's outbound mail, with a verdict and advice for each
// check. It is [Client.ExplainRelay] with text for the customer in the language of locale.
func (c *Client) ExplainRelayTo(ctx context.Context, of, locale string) (wire.RelayExplain, error) {
	q := url.Values{}
	set(q, "of", of)
	add(q, "locale", locale)
	return c.get[wire.RelayExplain](ctx, "/relay/explain", q)
}

// Rules calls GET /rules to list active operator rules, and ended rules that still have mail on hold. If queue is not
// empty, only rules that keep mail in that queue are listed.
func (c *Client) Rules(ctx context.Context, queue string) ([]wire.Rule, error) {
	q := url.Values{}
	add(q, "queue", queue)
	return c.get[[]wire.Rule](ctx, "/rules", q)
}

// Rule calls GET /rules/{rule} to get a rule and its statistics.
func (c *Client) Rule(ctx context.Context, id uint64) (wire.Rule, error) {
	return c.get[wire.Rule](ctx, "/rules/"+esc(fmt.Sprint(id)), nil)
}

// AddRule calls POST /rules to add a rule; hold and suspend rules also apply to mail that is already queued.
func (c *Client) AddRule(ctx context.Context, r wire.NewRule) (wire.Rule, error) {
	return c.post[wire.Rule](ctx, "/rules", nil, r)
}

// TestRule calls POST /rules/trials to dry-run a rule against the last 24 hours of history and the current queues.
func (c *Client) TestRule(ctx context.Context, r wire.NewRule) (wire.RuleTestResult, error) {
	return c.post[wire.RuleTestResult](ctx, "/rules/trials", nil, r)
}

// ExtendRule calls PATCH /rules/{rule} to change a rule's expiration time. life is the new duration, counted from now.
func (c *Client) ExtendRule(ctx context.Context, id uint64, life string) (wire.Rule, error) {
	return c.call[wire.Rule](ctx, http.MethodPatch, "/rules/"+esc(fmt.Sprint(id)), nil, wire.RuleTTL{For: life})
}

// RemoveRule calls DELETE /rules/{rule} to end a rule; suspended mail resumes delivery, and held mail stays on hold
// until released. The result reports how much mail the rule was keeping.
func (c *Client) RemoveRule(ctx context.Context, id uint64, reason string) (wire.Rule, error) {
	q := url.Values{}
	add(q, "reason", reason)
	return c.call[wire.Rule](ctx, http.MethodDelete, "/rules/"+esc(fmt.Sprint(id)), q, nil)
}

package accounts

import (
	"context"
	"fmt"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/topology"
	"bsmtpd/api/wire"
	"bsmtpd/filter/ldapsync/sources"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// LDAPSyncer is the part of ldapsync.Syncer that this package uses.
type LDAPSyncer interface {
	Configure(context.Context, sources.Configure) error
	CountRequest(mail.Login) error
	Sync(ctx context.Context, k sources.Key, by string, acceptShrink bool) error
}

// LDAPSources returns the reader for the sources of the recipient lists in lists.
func LDAPSources(lists learned.Reader) sources.Reader { return sources.Reader{R: lists.R} }

// LDAPHandler serves the LDAP source of a domain's recipient list.
type LDAPHandler struct {
	Node   Node
	Syncer LDAPSyncer

	Settings *SettingsHandler
}

// Register adds the handler's endpoints to the API.
func (h *LDAPHandler) Register(a huma.API) {
	const path = "/domains/{domain}/ldap"
	byDomain := endpoint.NewGroup(a, "recipients").ForAccount(endpoint.ByDomain)
	byDomain.WithReadScope().Handle("GET", path, "get-ldap", "Get the LDAP source of a domain's recipient list, and the outcome of its last sync", h.get)
	byDomain.Handle("PUT", path, "put-ldap",
		"Set the LDAP source of a domain's recipient list, and sync it; the source is saved even if the sync fails", h.put)
	byDomain.Handle("DELETE", path, "remove-ldap", "Stop syncing a domain's recipient list from LDAP, and keep its addresses", h.remove)
	byDomain.Handle("POST", path+"/sync", "sync-ldap", "Sync a domain's recipient list from LDAP, waiting up to 20 seconds for the outcome", h.sync)
}

func (h *LDAPHandler) keyOf(domain mail.Domain) (sources.Key, error) {
	d, err := endpoint.LookupDomain(h.Node.Directory(), domain)
	if err != nil {
		return sources.Key{}, err
	}
	return sources.Key{Login: d.Login, Domain: d.Name}, nil
}

func (h *LDAPHandler) respond(k sources.Key) (*endpoint.Response[wire.LDAPSource], error) {
	source, err := LDAPSources(h.Node.Learned()).Require(k)
	if err != nil {
		return nil, err
	}
	return endpoint.Respond(*h.Settings.ldapToWire(source)), nil
}

// countRequest applies the rate limit for customers and partners.
func (h *LDAPHandler) countRequest(ctx context.Context, login mail.Login) error {
	if endpoint.CallerOf(ctx).Account == "" {
		return nil
	}
	return h.Syncer.CountRequest(login)
}

func (h *LDAPHandler) get(_ context.Context, in *endpoint.DomainPath) (*endpoint.Response[wire.LDAPSource], error) {
	k, err := h.keyOf(in.Domain)
	if err != nil {
		return nil, err
	}
	return h.respond(k)
}

func (h *LDAPHandler) put(ctx context.Context, in *struct {
	endpoint.DomainPath
	Body wire.PutLDAP
}) (*endpoint.Response[wire.LDAPSource], error) {
	d, err := endpoint.LookupDomain(h.Node.Directory(), in.Domain)
	if err != nil {
		return nil, err
	}
	if !d.IsPushed() {
		return nil, mail.Failf(mail.Invalid, "domain %s is of kind %s, which has no recipient list", d.Name, displayKind(d))
	}
	if err := h.countRequest(ctx, d.Login); err != nil {
		return nil, err
	}
	b, k, by := &in.Body, sources.Key{Login: d.Login, Domain: d.Name}, endpoint.CallerOf(ctx).Name
	err = h.Syncer.Configure(ctx, sources.Configure{Key: k, By: by, Settings: sources.Settings{
		Server:   sources.Server{URL: b.URL, NoTLS: b.NoTLS, LoginAddress: b.LoginAddress, CA: b.CA, Fingerprint: b.Fingerprint, BindDN: b.BindDN},
		Password: credentials.Cleartext(b.Password), BaseDN: b.BaseDN, Filter: b.Filter, Attributes: b.Attributes,
		Interval: time.Duration(b.IntervalMinutes) * time.Minute, SetBy: topology.RouteSetter(ctx, true)}})
	if err != nil {
		return nil, err
	}
	_ = h.Syncer.Sync(ctx, k, by, false) // if it cannot start now, the leader starts it
	return h.respond(k)
}

func (h *LDAPHandler) remove(ctx context.Context, in *endpoint.DomainPath) (*struct{}, error) {
	k, err := h.keyOf(in.Domain)
	if err != nil {
		return nil, err
	}
	return nil, command.Do(ctx, h.Node, sources.Remove{Key: k, By: endpoint.CallerOf(ctx).Name})
}

func (h *LDAPHandler) sync(ctx context.Context, in *struct {
	endpoint.DomainPath
	Body wire.SyncLDAP
}) (*endpoint.Response[wire.LDAPSource], error) {
	k, err := h.keyOf(in.Domain)
	if err != nil {
		return nil, err
	}
	if err := h.countRequest(ctx, k.Login); err != nil {
		return nil, err
	}
	if err := h.Syncer.Sync(ctx, k, endpoint.CallerOf(ctx).Name, in.Body.AcceptShrink); err != nil {
		return nil, err
	}
	return h.respond(k)
}

// ldapToWire converts a source, which may be nil, and omits its password.
func (h *SettingsHandler) ldapToWire(source *sources.Source) *wire.LDAPSource {
	if source == nil {
		return nil
	}
	settings, server, status := source.Settings, source.Settings.Server, source.Status
	return &wire.LDAPSource{Domain: source.Key.Domain,
		URL: server.URL, LoginAddress: server.LoginAddress, CA: server.CA, Fingerprint: server.Fingerprint, NoTLS: server.NoTLS, BindDN: server.BindDN,
		BaseDN: settings.BaseDN, Filter: settings.Filter, Attributes: settings.Attributes, IntervalMinutes: int(settings.Interval / time.Minute),
		Running: status.Finished == 0, Attempted: status.Started.Std(), Synced: status.Succeeded.Std(), Addresses: status.Addresses,
		Problem: string(status.Problem), Reason: status.Explanation(), Missing: status.Missing, NoEffect: h.ldapNoEffect(source.Key)}
}

// ldapNoEffect returns a note if a domain accepts addresses that are not on its recipient list, and "" otherwise.
func (h *SettingsHandler) ldapNoEffect(k sources.Key) string {
	scope := policy.Scope{Login: k.Login, Domain: k.Domain}
	if _, layers, err := h.Layers(scope); err != nil || policy.Resolve(layers...).Recipients == policy.Listed && !h.isDormant(scope) {
		return ""
	}
	return fmt.Sprintf("addresses that are not on the list are still accepted; to reject them: bsmtpd domain set %s --recipients listed", k.Domain)
}

package accounts

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/move"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/identity"
	"bsmtpd/api/queues"
	"bsmtpd/api/topology"
	"bsmtpd/api/wire"
	"bsmtpd/filter/policy"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Handler serves accounts and their orders.
type Handler struct {
	Node      Node
	UserStore UserStore
	Orders    OrderService // may be nil
	Resolver  Resolver     // may be nil
	Host      host.Host
	Log       *slog.Logger

	Mailboxes   *MailboxHandler
	Settings    *SettingsHandler
	Streams     *endpoint.Streamer
	Suspensions *queues.SuspensionHandler
}

// RegisterAccounts adds the account endpoints to the API.
func (h *Handler) RegisterAccounts(a huma.API) {
	g := endpoint.NewGroup(a, "accounts")
	g.ForAccount(endpoint.ByCaller).ForPartner().WithReadScope().Handle("GET", "/accounts", "list-accounts",
		"List accounts, as JSON lines of Account", h.listAccounts)
	g.WithStatus(201).Handle("POST", "/accounts", "add-account", "Add an account", h.addAccount)
	g.ForAccount(endpoint.ByLogin).WithReadScope().Handle("GET", "/accounts/{login}", "get-account",
		"Get an account with its domains and usage", h.getAccount)
	g.Handle("PUT", "/accounts/{login}", "put-account", "Add or replace an account", h.putAccount)
	g.PartlyForSupport().WithNote(quotaNote).Handle("PATCH", "/accounts/{login}", "set-account", "Update fields of an account", h.PatchAccount)
	g.Handle("DELETE", "/accounts/{login}", "remove-account", "Remove an account that has no domains or mail", h.removeAccount)
	g.WithReadScope().Handle("GET", "/accounts/{login}/removal", "preview-account-removal",
		"List what prevents the removal of an account, with the commands that clear it", h.previewRemoval)
	h.registerOutageNotice(a)
}

func (h *Handler) getAccount(ctx context.Context, in *endpoint.LoginPath) (*endpoint.Response[wire.AccountInfo], error) {
	acct, err := endpoint.LookupAccount(h.Node.Directory(), in.Login)
	if err != nil {
		return nil, err
	}
	dir := h.Node.Directory()
	login := acct.Login
	visible := endpoint.CallerOf(ctx).VisibleAccount(*acct)
	out := wire.AccountInfo{Account: h.Settings.accountToWire(&visible), Domains: []wire.Domain{}, Owner: acct.Owner, MailAddresses: acct.MailAddresses}
	mailboxes, err := dir.MailboxLogins(login)
	if err != nil {
		return nil, err
	}
	out.MailboxCount = len(mailboxes)
	domains, err := dir.DomainsOf(login)
	if err != nil {
		return nil, err
	}
	for _, d := range domains {
		out.Domains = append(out.Domains, h.Settings.domainToWire(&d))
	}
	usage, err := h.Node.Quota().Usage(login)
	if err != nil {
		return nil, err
	}
	_, limits := h.Node.Settings()
	out.QuotaBytes, out.UsedBytes, out.Messages = limits.QuotaOf(acct), usage.Bytes, usage.Messages
	out.DefersWhenFull = limits.DefersWhenFull(acct)
	if out.Outage, err = h.describeOutageNotice(acct); err != nil {
		return nil, err
	}
	if endpoint.CallerOf(ctx).Account == "" { // the other cluster's address is not for customers
		d, err := move.Reader{R: dir.R}.Describe(login)
		if endpoint.IsFatal(err) {
			return nil, err
		}
		out.Move = d.Text
	}
	if h.UserStore != nil {
		totp, err := identity.LookupTOTP(h.UserStore.Users(), users.AccountPrincipal(login), acct.Created)
		partner, perr := h.UserStore.Users().PartnerOf(login, acct.Created)
		if err = errors.Join(err, perr); endpoint.IsFatal(err) {
			return nil, err
		}
		out.Factor, out.Partner = totp != nil, partner
	}
	return endpoint.Respond(out), nil
}

func (h *Handler) addAccount(ctx context.Context, in *struct{ Body wire.Account }) (*endpoint.Response[wire.Put], error) {
	acct, _, err := h.accountFromWire(ctx, &in.Body, nil)
	if err != nil {
		return nil, err
	}
	return h.writeAccount(ctx, acct, 0, in.Body.Filter, directory.RouteUnstated)
}

func (h *Handler) putAccount(ctx context.Context, in *struct {
	Login string `path:"login" doc:"account login"` // validated as the field of the body
	Body  wire.Account
}) (*endpoint.Response[wire.Put], error) {
	if !strings.EqualFold(string(in.Body.Login), in.Login) {
		return nil, mail.Failf(mail.Invalid, "account %s in the path does not match %s in the body; the login cannot be changed", in.Login, in.Body.Login)
	}
	write := func() (*endpoint.Response[wire.Put], error) {
		login, _ := mail.ParseLogin(in.Login)       // accountFromWire reports an invalid login
		old, _ := h.Node.Directory().Account(login) // the write replaces a damaged record
		acct, version, err := h.accountFromWire(ctx, &in.Body, old)
		if err != nil {
			return nil, err
		}
		return h.writeAccount(ctx, acct, cmp.Or(in.Body.Version, version), in.Body.Filter, directory.RouteUnstated)
	}
	if in.Body.Version != 0 {
		return write()
	}
	return retryOnConflict(write)
}

func (h *Handler) writeAccount(ctx context.Context, acct directory.Account, ifVersion uint64, filter wire.Filters, routeBy directory.RouteSetter) (*endpoint.Response[wire.Put], error) {
	if err := checkFilter(policy.Scope{Login: acct.Login}, filter); err != nil {
		return nil, err
	}
	old, _ := h.Node.Directory().StoredAccount(acct.Login) // the write reports a damaged record
	contactErr := h.checkNewContact(ctx, &acct)            // only a warning: the customer's domain may not be in DNS yet
	results, err := command.Propose(ctx, h.Node, directory.PutAccounts{
		Items: []directory.PutAccount{{Account: acct, IfVersion: ifVersion}}, By: endpoint.CallerOf(ctx).Name, RouteBy: routeBy})
	out, err := putResponse(results, err)
	if err == nil && contactErr != nil {
		out.Body.Warning = wire.Coded("contact-unreachable", "error", contactErr).String()
	}
	if err == nil {
		out.Body.OverQuota = overQuota(h.Node, old, &acct)
		addWarning(out, out.Body.OverQuota.Text())
		addWarning(out, reusedAddressWarning(endpoint.CallerOf(ctx), h.Node.Directory(), old, &acct))
		addWarning(out, formerAddressWarning(h.Node.Directory(), old, &acct))
		addWarning(out, accountRouteWarning(h.Node.Directory(), acct.Login))
		addWarning(out, h.outageWarning(old, &acct))
		scope := policy.Scope{Login: acct.Login}
		out.Body.Modified, err = h.Settings.putFilter(ctx, scope, h.Settings.keepDormant(scope, filter, false))
		if old == nil || old.Version != out.Body.Version {
			out.Body.Modified = true
		}
		out.Body.NoEffect = h.Settings.putNoEffectNote(scope, filter)
	}
	return out, err
}

func putResponse(results []directory.PutResult, err error) (*endpoint.Response[wire.Put], error) {
	if err == nil && len(results) != 1 {
		err = fmt.Errorf("the node returned %d results for one item", len(results))
	}
	if err == nil {
		err = results[0].Err()
	}
	if err != nil {
		return nil, err
	}
	return endpoint.Respond(wire.Put{Version: results[0].Version, Created: results[0].Created}), nil
}

// maxPatchAttempts limits how often a patch is attempted when concurrent writes change the record.
const maxPatchAttempts = 5

// retryOnConflict calls update, a read-modify-write operation, until it no longer returns mail.Conflict, up to
// maxPatchAttempts times.
func retryOnConflict[T any](update func() (T, error)) (out T, err error) {
	for range maxPatchAttempts {
		if out, err = update(); mail.KindOf(err) != mail.Conflict {
			break
		}
	}
	return out, err
}

// PatchAccount updates the given fields of an account. If the patch includes the route or IP addresses, it also
// retries the account's queued mail.
func (h *Handler) PatchAccount(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.AccountPatch
}) (*endpoint.Response[wire.Put], error) {
	c := endpoint.CallerOf(ctx)
	if err := checkOnlyQuota(c, in.Body, wire.AccountPatch{Quota: in.Body.Quota, UnlessOverQuota: in.Body.UnlessOverQuota}); err != nil {
		return nil, err
	}
	var notRemoved string
	out, err := retryOnConflict(func() (*endpoint.Response[wire.Put], error) {
		acct, err := h.Node.Directory().Account(in.Login)
		if acct, err = endpoint.RequireFound(acct, err, "account", in.Login); err != nil {
			return nil, err
		}
		old := *acct
		notRemoved = removalNoEffect(acct, &in.Body)
		if err := cmp.Or(checkInherited(acct, &in.Body), applyAccountPatch(acct, &in.Body), h.Mailboxes.patchAllowance(acct, &in.Body)); err != nil {
			return nil, endpoint.Invalid(err)
		}
		h.Mailboxes.fillQuota(ctx, h.Node.Directory(), acct)
		checked, err := directory.CheckAccount(*acct)
		if err != nil {
			return nil, endpoint.Invalid(err)
		}
		if err := checkQuotaNotLowered(c, h.Node, &old, &checked); err != nil {
			return nil, err
		}
		if in.Body.UnlessOverQuota {
			if unsaved := unsavedAccount(h.Node, &old, &checked); unsaved != nil {
				return unsaved, nil
			}
		}
		return h.writeAccount(ctx, checked, acct.Version, in.Body.Filter, topology.RouteSetter(ctx, in.Body.Route != nil))
	})
	if err != nil {
		return out, err
	}
	if out.Body.OverQuota.PreventedSave() {
		return out, nil
	}
	addWarning(out, notRemoved)
	if in.Body.FallbackRoute != nil && *in.Body.FallbackRoute != "" {
		addWarning(out, fallbackNoEffect(h.Node.Directory(), in.Login))
	}
	if changesDelivery(&in.Body) {
		h.retryAfterRouteChange(ctx, in.Login)
	}
	return out, nil
}

// changesDelivery reports whether a patch includes a route or the IP addresses.
func changesDelivery(p *wire.AccountPatch) bool {
	hasRoute := p.Route != nil || p.FallbackRoute != nil || p.RoutePassword+p.FallbackRoutePassword != ""
	return hasRoute || p.Addresses != nil || p.AddAddresses != nil || p.RemoveAddresses != nil
}

// retryAfterRouteChange triggers delivery of an account's queued mail after a route change (guarantee B12), so that
// the user sees the effect immediately. If the trigger fails, the next scheduled retry still takes place.
func (h *Handler) retryAfterRouteChange(ctx context.Context, login mail.Login) {
	name := spool.AccountQueue(login)
	q, exists, err := h.Node.Spool().Queue(name)
	if err == nil && exists && q.Messages > 0 {
		_, err = command.Propose(ctx, h.Node, spool.Trigger{Queue: name, Cause: spool.CauseOperator, By: endpoint.CallerOf(ctx).Name})
	}
	if err != nil {
		h.Log.Warn("cannot retry delivery after the route change; waiting for the next scheduled retry", "queue", name, "error", err)
	}
}

// applyAccountPatch sets the fields that a patch has, and then adds and removes the entries of lists.
func applyAccountPatch(a *directory.Account, p *wire.AccountPatch) error {
	if _, err := applyFields(a, p, false); err != nil {
		return err
	}
	a.Aliases = addAndRemove(nil, lowerAll(slices.Concat(a.Aliases, p.AddAliases)), lowerAll(p.RemoveAliases))
	return cmp.Or(patchFixedAddresses(a, p), patchRelayNetworks(a, p), patchRADIUSNames(a, p))
}

func patchFixedAddresses(a *directory.Account, p *wire.AccountPatch) error {
	add, err := parseAddrs(p.AddAddresses)
	if err != nil {
		return err
	}
	remove, err := parseAddrs(p.RemoveAddresses)
	if err != nil {
		return err
	}
	// The first address is the default route, so its successor must come first too.
	before := a.Addresses
	a.Addresses = addAndRemove(nil, slices.Concat(before, add), remove)
	for _, r := range directory.Replacements(before, a.Addresses) {
		if r.Old == before[0] && r.New.IsValid() {
			a.Addresses = addAndRemove([]netip.Addr{r.New}, a.Addresses, nil)
		}
	}
	return nil
}

// setIfGiven sets *field to *v unless v is nil.
func setIfGiven[T, U ~string](field *T, v *U) {
	if v != nil {
		*field = T(*v)
	}
}

func lowerAll(list []string) []string {
	var out []string
	for _, s := range list {
		out = append(out, strings.ToLower(s))
	}
	return out
}

// addAndRemove returns a copy of list that includes the values in add, without duplicating any, and excludes those
// in remove.
func addAndRemove[T comparable](list, add, remove []T) []T {
	list = slices.Clone(list)
	for _, v := range add {
		if !slices.Contains(list, v) {
			list = append(list, v)
		}
	}
	return slices.DeleteFunc(list, func(v T) bool { return slices.Contains(remove, v) })
}

// ProviderAddress returns an account's email address at the provider's first domain, or "" if the provider has no
// domain.
func ProviderAddress(dir directory.Reader, login mail.Login) string {
	if domains := dir.ProviderDomains; len(domains) > 0 {
		return string(login) + "@" + string(domains[0])
	}
	return ""
}

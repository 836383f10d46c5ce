package machine

import (
	"cmp"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/filter/ldapsync/sources"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

// AccountBackup holds the settings that are restored together with a removed account. They include all credentials,
// so that a later restore never has a reason to add one.
type AccountBackup struct {
	Account  directory.Account       `cbor:"1,keyasint"`
	Filter   FilterBackup            `cbor:"2,keyasint,omitzero"`
	Forwards []relay.RestoredForward `cbor:"3,keyasint,omitempty"` // of the mailbox
	Servers  []ServerBackup          `cbor:"4,keyasint,omitempty"`
	Secrets  []credentials.Item      `cbor:"5,keyasint,omitempty"`
	TOTP     credentials.Cleartext   `cbor:"6,keyasint,omitempty"`
	Blocked  []string                `cbor:"7,keyasint,omitempty"` // the relay.Client.Server of each relay.Unsafe client
}

// ServerBackup is a relay.Server.
type ServerBackup struct {
	Name string `cbor:"1,keyasint"`
	Note string `cbor:"2,keyasint,omitempty"`
}

// FilterBackup holds the filter settings of an account or domain.
type FilterBackup struct {
	Settings     policy.Settings `cbor:"1,keyasint,omitempty"` // see policy.Reader.StoredSettings
	ListEnforced bool            `cbor:"2,keyasint,omitempty"` // see policy.Reader.ListEnforced
}

// DomainBackup holds a domain and all that decides where its mail goes, which is therefore restored atomically.
type DomainBackup struct {
	Domain     directory.Domain        `cbor:"1,keyasint"`
	Filter     FilterBackup            `cbor:"2,keyasint,omitzero"`
	Forwards   []relay.RestoredForward `cbor:"3,keyasint,omitempty"`
	DKIM       []relay.DKIMKey         `cbor:"4,keyasint,omitempty"`
	Recipients []string                `cbor:"5,keyasint,omitempty"`
	Lifetimes  spool.Lifetimes         `cbor:"6,keyasint,omitzero"`
	Addresses  []netip.Addr            `cbor:"7,keyasint,omitempty"` // the account's fixed addresses in the backup
	LDAP       *sources.Backup         `cbor:"8,keyasint,omitempty"`
}

// RestoreSettings is the command that adds a domain or list entries to a recreated account. It replaces nothing, and
// fails with mail.Conflict once the account is complete.
type RestoreSettings struct {
	Token  RestoreToken  `cbor:"1,keyasint"`
	Domain *DomainBackup `cbor:"2,keyasint,omitempty"`
	Lists  []lists.Entry `cbor:"3,keyasint,omitempty"` // at most lists.MaxBatch
	Last   bool          `cbor:"4,keyasint,omitempty"` // the account is complete afterward
	By     string        `cbor:"5,keyasint"`
}

// Result implements command.WithResult.
func (RestoreSettings) Result() (_ RestoreSettingsResult) { return }

// MinProtocol returns the protocol version that the command needs.
func (c RestoreSettings) MinProtocol() int {
	if c.Domain == nil {
		return 0
	}
	return max(c.Domain.Domain.RequiredProtocol(), c.Domain.Filter.Settings.MinProtocol())
}

// RestoreSettingsResult is the result of RestoreSettings.
type RestoreSettingsResult struct {
	DomainAdded bool     `cbor:"1,keyasint,omitempty"`
	Omitted     []string `cbor:"2,keyasint,omitempty"` // as in StartRestoreResult
}

// settingsRestore restores settings of one account. After a failure that must end the command, its methods do
// nothing.
type settingsRestore struct {
	tx      *txn
	login   mail.Login
	by      string
	fixed   []netip.Addr // the fixed addresses in the backup
	omitted []string
	err     error
}

// try applies one part, and reports whether it succeeded. A rejected part changes nothing and is listed as omitted.
func (r *settingsRestore) try(part string, apply func(kv.Tx) error) bool {
	if r.err != nil {
		return false
	}
	overlay := kv.NewOverlay(r.tx.Tx)
	switch err := apply(overlay); {
	case err == nil:
		r.err = overlay.Apply()
		return r.err == nil
	case kv.IsDamage(err) || !isCommandError(err):
		r.err = err
	default:
		r.omitted = append(r.omitted, part+": "+err.Error())
	}
	return false
}

// checkClaim returns mail.Exists if another account has an IP address or network.
func (r *settingsRestore) checkClaim(tx kv.Tx, c directory.Claim) error {
	if r.tx.Since(directory.AddressOwnerVersion) || c.Kind == directory.RelayNetwork {
		return relay.Directory(tx, r.tx.Protocol).CheckClaim(c, false, r.fixed)
	}
	claims, err := relay.Directory(tx, directory.AddressOwnerVersion).Claims(c.Range, directory.FixedAddress, directory.SendingServer)
	for _, held := range claims {
		if held.Login != r.login && !held.Reserved {
			return mail.Failf(mail.Exists, "%s now belongs to account %s", c.Range.Addr(), held.Login)
		}
	}
	return err
}

// checkAddress is checkClaim for an address that was one of the account's fixed addresses.
func (r *settingsRestore) checkAddress(tx kv.Tx, ip netip.Addr) error {
	return r.checkClaim(tx, directory.AddressClaim(r.login, directory.FixedAddress, ip))
}

// dropTakenRoutes clears the routes to former addresses of the account that now belong to another one.
func (r *settingsRestore) dropTakenRoutes(of string, former []netip.Addr, routes ...*nexthop.Route) {
	for _, route := range routes {
		ip, _ := netip.ParseAddr(route.Host)
		if slices.Contains(former, ip) && !r.try("route of "+of, func(tx kv.Tx) error { return r.checkAddress(tx, ip) }) {
			*route = nexthop.Route{}
		}
	}
}

// withoutTaken returns a without the aliases, RADIUS names, addresses and networks that now belong to other accounts.
func (r *settingsRestore) withoutTaken(a directory.Account) directory.Account {
	taken := func(part string, only directory.Account) bool {
		only.Login = r.login
		return !r.try(part, func(tx kv.Tx) error { return directory.CheckUnique(tx, &only) })
	}
	r.dropTakenRoutes("the account", a.Addresses, &a.Route, &a.FallbackRoute)
	a.Aliases = slices.DeleteFunc(a.Aliases, func(alias string) bool { return taken("alias "+alias, directory.Account{Aliases: []string{alias}}) })
	a.RADIUSNames = slices.DeleteFunc(a.RADIUSNames, func(name string) bool {
		return taken("RADIUS name "+name, directory.Account{RADIUSNames: []string{name}})
	})
	a.RelayNetworks = slices.DeleteFunc(a.RelayNetworks, func(n netip.Prefix) bool {
		claim := directory.Claim{Login: r.login, Kind: directory.RelayNetwork, Range: n}
		return !r.try(claim.String(), func(tx kv.Tx) error { return r.checkClaim(tx, claim) })
	})
	a.Addresses = slices.DeleteFunc(a.Addresses, func(ip netip.Addr) bool {
		return !r.try("fixed address", func(tx kv.Tx) error { return r.checkAddress(tx, ip) })
	})
	return a
}

// checkMailbox returns a purged user mailbox without the aliases that it can no longer have. Its owner must exist, and
// be the customer of the backup.
func (r *settingsRestore) checkMailbox(m directory.Account, customer mail.Time) (directory.Account, error) {
	dir := r.tx.directory()
	owner, err := dir.Account(m.Owner)
	if owner == nil {
		return m, cmp.Or[error](err, mail.Failf(mail.NotFound, "account %s of mailbox %s has been removed; restore the whole account", m.Owner, m.PrimaryAddress()))
	}
	if state, err := dir.RestoreState(owner); err != nil || state.Customer != customer {
		return m, cmp.Or[error](err, mail.Failf(mail.Conflict, "account %s of mailbox %s now belongs to another customer; nothing was restored", m.Owner, m.PrimaryAddress()))
	}
	m, omitted, err := dir.Recovered(m, false)
	r.omitted = append(r.omitted, omitted...)
	return m, err
}

// recreateAccount adds the account of c, and returns the settings that it has omitted.
func recreateAccount(tx *txn, c StartRestore) (omitted []string, err error) {
	b := c.Account
	switch owner, err := (directory.Reader{R: tx.Tx}).LocalPartOwner(string(c.Login)); {
	case err != nil:
		return nil, err
	case owner != "" && owner != c.Login:
		return nil, mail.Failf(mail.Conflict, "login %s now belongs to another customer, as an alias of account %s; nothing was restored", c.Login, owner)
	case b == nil || b.Account.Login != c.Login:
		return nil, mail.Failf(mail.NotFound, "account %s has been removed; restore the whole account", c.Login)
	}
	r := settingsRestore{tx: tx, login: c.Login, by: c.By, fixed: slices.Clone(b.Account.Addresses)}
	a := r.withoutTaken(b.Account)
	if a.IsMailbox() && r.err == nil {
		a, r.err = r.checkMailbox(a, c.OwnerCustomer)
	}
	if r.err != nil {
		return nil, r.err
	}
	_, defaults := b.Filter.Settings.Split()
	results, err := putAccountsWithDefaults(tx, directory.PutAccounts{Items: []directory.PutAccount{{Account: a}}, By: c.By, RouteBy: directory.RouteSetterOf(a.CustomerRoute, a.PartnerRoute)}, defaults)
	if err == nil {
		err = results[0].Err()
	}
	if err != nil {
		return nil, err
	}
	r.restoreFilter(policy.Scope{Login: c.Login}, b.Filter)
	r.try("forward of the mailbox", func(tx kv.Tx) error { return relay.RestoreForwards(tx, c.Login, "", b.Forwards) })
	r.restoreCredentials(b)
	for _, server := range b.Blocked { // a failure must end the command, or the server could send again
		if r.err == nil {
			block := relay.SetStatus{Client: relay.Client{Login: c.Login, Server: server}, Status: relay.Unsafe, Reason: "blocked before the account was restored", By: c.By}
			r.err = setServerStatus(tx, block)
		}
	}
	return r.omitted, r.err
}

func (r *settingsRestore) restoreCredentials(b *AccountBackup) {
	now := r.tx.Now
	for _, s := range b.Servers {
		r.try("server "+s.Name, func(tx kv.Tx) error {
			_, server, err := relay.PutServer{Login: r.login, Name: s.Name, Note: s.Note, MaxServers: relay.MaxServers, By: r.by}.Apply(tx, now)
			if err != nil || !server.Address().IsValid() {
				return err
			}
			return r.checkClaim(tx, directory.AddressClaim(r.login, directory.SendingServer, server.Address()))
		})
	}
	protected := b.TOTP == "" || r.try("2FA, and therefore the password", func(tx kv.Tx) error {
		return users.PutTOTP{Principal: users.AccountPrincipal(r.login), Secret: b.TOTP, OwnerCreated: now}.Apply(tx, now)
	})
	for _, item := range b.Secrets {
		if item.Login = r.login; !protected && item.Server == "" && item.Hash != "" {
			continue
		}
		r.try("secret of "+item.Client().String(), func(tx kv.Tx) error {
			results, err := credentials.Put{Items: []credentials.Item{item}, By: r.by}.Apply(tx, now, r.tx.clientAccountCreated)
			if err != nil {
				return err
			}
			return results[0].Err()
		})
	}
}

func (r *settingsRestore) restoreFilter(scope policy.Scope, b FilterBackup) {
	r.try("filter settings of "+scope.String(), func(tx kv.Tx) error {
		own, defaults := b.Settings.Split()
		put := policy.Put{Scope: scope, Set: own}
		result, err := put.Apply(tx)
		if err == nil && scope.Domain != "" && r.tx.Since(policy.WhenReachableVersion) {
			err = policy.SetDefaults(tx, scope, defaults)
		}
		if err == nil && b.ListEnforced {
			_, err = put.MarkEnforced(tx, result)
		}
		return err
	})
}

func restoreSettings(tx *txn, c RestoreSettings) (out RestoreSettingsResult, err error) {
	state, err := tx.checkToken(c.Token)
	if err != nil {
		return out, err
	}
	if !state.Incomplete {
		return out, mail.Failf(mail.Conflict, "a restore does not change the settings of the existing account %s", c.Token.Login)
	}
	r := settingsRestore{tx: tx, login: c.Token.Login, by: c.By}
	if c.Domain != nil {
		out.DomainAdded = r.addDomain(c.Domain)
	}
	r.addListEntries(c.Lists)
	if out.Omitted = r.omitted; r.err != nil || !c.Last {
		return out, r.err
	}
	state.Incomplete = false
	return out, directory.PutRestoreState(tx.Tx, r.login, state)
}

// addDomain adds a domain unless it exists or another account receives its mail as a subdomain.
func (r *settingsRestore) addDomain(b *DomainBackup) (added bool) {
	d, exists := b.Domain, false
	name := fmt.Sprintf("domain %s", d.Name)
	free := r.try(name, func(tx kv.Tx) error {
		other, err := directory.Reader{R: tx}.DomainFor(d.Name)
		if exists = other != nil && other.Name == d.Name; other != nil && other.Login != r.login {
			return mail.Failf(mail.Exists, "it now belongs to account %s", other.Login)
		}
		return err
	})
	if !free || exists {
		return false
	}
	d.Login = r.login
	if r.dropTakenRoutes(name, b.Addresses, d.Routes()...); r.err != nil {
		return false
	}
	d.DropEmptyRoutes()
	results, err := putDomains(r.tx, directory.PutDomains{Items: []directory.PutDomain{{Domain: d}}, By: r.by, RouteBy: directory.RouteSetterOf(d.CustomerRoute, d.PartnerRoute)})
	if r.err = err; !r.try(name, func(kv.Tx) error { return results[0].Err() }) {
		return false
	}
	r.restoreFilter(policy.Scope{Login: r.login, Domain: d.Name}, b.Filter)
	r.try("DKIM keys and forwards of "+name, func(tx kv.Tx) error {
		return errors.Join(relay.RestoreDKIM(tx, r.login, d.Name, b.DKIM), relay.RestoreForwards(tx, r.login, d.Name, b.Forwards))
	})
	if len(b.Recipients) > 0 {
		r.try("recipient list of "+name, func(tx kv.Tx) error {
			_, err := learned.ChangeRecipients{By: r.by, Domain: d.Name, Replace: true, Add: b.Recipients}.Apply(tx, r.tx.Now, r.login)
			return err
		})
	}
	if b.LDAP != nil {
		r.try("LDAP source of "+name, func(tx kv.Tx) error { return b.LDAP.Restore(tx, sources.Key{Login: r.login, Domain: d.Name}) })
	}
	r.try("queue lifetime of "+name, func(tx kv.Tx) error {
		inner := r.tx.Txn
		inner.Tx = tx
		_, _, err := spool.SetLifetimes{Domain: d.Name, Lifetimes: b.Lifetimes}.Apply(&inner, spool.AccountQueue(r.login), inner.Now)
		return err
	})
	return r.err == nil
}

// addListEntries adds the entries that are missing and have not expired. It skips those of domains that the account
// no longer has.
func (r *settingsRestore) addListEntries(entries []lists.Entry) {
	for _, e := range entries {
		e.Account = r.login
		r.try("list entry "+e.Key().String(), func(tx kv.Tx) error {
			checkOwner := directory.Reader{R: tx}.CheckOwner
			if old, err := (lists.Reader{R: tx}).Entry(e.Key()); err != nil || old != nil || !e.IsActive(r.tx.Now) {
				return err
			}
			results, err := lists.Put{Items: []lists.Item{{Entry: e}}, By: r.by}.Apply(tx, r.tx.Now, checkOwner)
			if err != nil || mail.KindOf(results[0].Err()) == mail.NotFound {
				return err
			}
			return results[0].Err()
		})
	}
}

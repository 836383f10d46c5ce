package partial

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net/netip"
	"slices"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/cluster/machine"
	"bsmtpd/filter/ldapsync/sources"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
	"bsmtpd/spool"
)

// settingsReader reads the settings of a removed account from the backup, and withholds those that are no longer
// safe. The commands check for conflicts with other accounts.
type settingsReader struct {
	*job
	dir      directory.Reader // of the backup
	domains  []directory.Domain
	forwards map[mail.Domain][]relay.Forward // that of the mailbox is under ""
	changes  *changes
	withheld []string
}

func (s *settingsReader) load() (err error) {
	if s.changes != nil {
		return nil
	}
	live := s.cluster.Directory()
	s.dir = directory.Reader{R: s.backup.records, ProviderDomains: live.ProviderDomains, Delimiters: live.Delimiters}
	if s.domains, err = s.dir.DomainsOf(s.Login); err != nil {
		return err
	}
	s.forwards = map[mail.Domain][]relay.Forward{}
	for f := range (relay.Reader{R: s.dir.R}).Forwards(s.Login, &err) {
		s.forwards[f.From.Domain()] = append(s.forwards[f.From.Domain()], f)
	}
	if err != nil {
		return err
	}
	names := map[mail.Domain]bool{}
	for _, d := range s.domains {
		names[d.Name] = true
	}
	s.changes, err = readChanges(live, s.Login, names, s.backupTime)
	return err
}

// report adds the withheld settings, and those that a command has omitted, to the result.
func (s *settingsReader) report(omitted []string) {
	for _, text := range append(s.withheld, omitted...) {
		s.result.notef("Not restored: %s.", text)
	}
	s.withheld = nil
}

func (s *settingsReader) withhold(what, reason string) {
	s.withheld = append(s.withheld, what+": "+reason)
}

// withholdIf withholds a credential if it has been changed, and returns changed.
func (s *settingsReader) withholdIf(changed bool, what string) bool {
	switch {
	case s.changes.unknown:
		s.withhold(what, "the audit log is too short to show that it was not revoked after the backup")
	case changed:
		s.withhold(what, "it was changed or revoked after the backup")
	}
	return changed
}

// isTaken reports whether one of the account's own addresses now belongs to another account.
func (s *settingsReader) isTaken(address mail.Address) bool {
	before, _ := relay.Owner(s.dir, address)
	now, _ := relay.Owner(s.cluster.Directory(), address)
	return before == s.Login && now != "" && now != s.Login
}

// account returns the settings that are restored together with the account.
func (s *settingsReader) account() (*machine.AccountBackup, error) {
	if err := s.load(); err != nil {
		return nil, err
	}
	b := &machine.AccountBackup{Account: *s.backup.account, Forwards: s.forwardsOf("")}
	s.withholdFromAccount(&b.Account)
	var err error
	for server := range (relay.Reader{R: s.dir.R}).Servers(s.Login, &err) {
		if server.ByCode {
			s.withhold("server "+server.Name, "it was registered by a one-time code, and may no longer be the customer's")
		} else if !s.withholdIf(s.changes.has(serverCredential, server.Name), "server "+server.Name) {
			b.Servers = append(b.Servers, machine.ServerBackup{Name: server.Name, Note: server.Note})
		}
	}
	if err == nil {
		b.Filter, err = s.filterOf("")
	}
	return b, cmp.Or(err, s.addBlocked(b), s.addSecrets(b))
}

// withholdFromAccount clears the fields of a that give access to the account or its mail, if they have been changed.
func (s *settingsReader) withholdFromAccount(a *directory.Account) {
	withholdUnless := func(what string, kept func(directory.Account) bool) bool {
		return s.withholdIf(s.changes.wasDropped(kept), what)
	}
	switch what := "contact address " + string(a.Contact); { // it receives login links
	case a.Contact == "":
	case s.isTaken(a.Contact):
		s.withhold(what, "it now belongs to another account")
		a.Contact = ""
	case withholdUnless(what, func(last directory.Account) bool { return last.Contact == a.Contact }):
		a.Contact = ""
	}
	a.Addresses = slices.DeleteFunc(slices.Clone(a.Addresses), func(ip netip.Addr) bool {
		return withholdUnless("fixed address "+ip.String(), func(last directory.Account) bool { return slices.Contains(last.Addresses, ip) })
	})
	a.RelayNetworks = slices.DeleteFunc(slices.Clone(a.RelayNetworks), func(n netip.Prefix) bool {
		return withholdUnless("relay network "+n.String(), func(last directory.Account) bool { return slices.Contains(last.RelayNetworks, n) })
	})
	a.RADIUSNames = slices.DeleteFunc(slices.Clone(a.RADIUSNames), func(name string) bool {
		return withholdUnless("RADIUS name "+name, func(last directory.Account) bool { return slices.Contains(last.RADIUSNames, name) })
	})
	a.SendAs = slices.DeleteFunc(slices.Clone(a.SendAs), func(sender string) bool {
		return withholdUnless("the permission to send as "+sender, func(last directory.Account) bool { return slices.Contains(last.SendAs, sender) })
	})
	s.withholdRoutes("the account", func(host string) bool {
		return s.changes.wasDropped(func(last directory.Account) bool { return last.Route.Host == host || last.FallbackRoute.Host == host })
	}, &a.Route, &a.FallbackRoute)
	for _, last := range s.changes.removals {
		if last.Inactive != "" && a.Inactive == "" {
			a.Inactive = last.Inactive
			s.withhold("the active status", "the account was disabled after the backup, with the reason \""+a.Inactive+"\"")
		}
	}
}

// withholdRoutes clears the routes to hosts that the customer has stopped using, which may now be someone else's.
func (s *settingsReader) withholdRoutes(of string, wasDropped func(host string) bool, routes ...*nexthop.Route) {
	for _, route := range routes {
		ip, _ := netip.ParseAddr(route.Host)
		hadAddress := func(a directory.Account) bool { return slices.Contains(a.Addresses, ip) }
		lostAddress := hadAddress(*s.backup.account) && s.changes.wasDropped(hadAddress)
		if route.Host != "" && s.withholdIf(lostAddress || wasDropped(route.Host), "route "+route.String()+" of "+of) {
			*route = nexthop.Route{}
		}
	}
}

// addBlocked adds the servers that were blocked for sending spam, in the backup or after it.
func (s *settingsReader) addBlocked(b *machine.AccountBackup) (err error) {
	blocked := map[relay.Client]bool{}
	for rep := range (relay.Reader{R: s.dir.R}).Reputations(s.Login, &err) {
		blocked[rep.Client] = rep.Status == relay.Unsafe
	}
	maps.Copy(blocked, s.changes.blocked)
	for client, isBlocked := range blocked {
		if isBlocked {
			b.Blocked = append(b.Blocked, client.Server)
		}
	}
	slices.Sort(b.Blocked)
	for _, server := range b.Blocked {
		s.withhold("the permission of "+relay.Client{Login: s.Login, Server: server}.String()+" to send mail", "it was blocked, and stays blocked")
	}
	return err
}

// addSecrets adds the password, the secrets of b.Servers, the ATRN secret and the 2FA secret.
func (s *settingsReader) addSecrets(b *machine.AccountBackup) (err error) {
	created, secrets, people := s.backup.account.Created, credentials.Reader{R: s.dir.R}, users.Reader{R: s.dir.R}
	referral, err1 := people.Referral(s.Login)
	totp, err2 := people.TOTP(users.AccountPrincipal(s.Login))
	atrn, err3 := secrets.ATRNSecret(s.Login)
	if err := errors.Join(err1, err2, err3); err != nil {
		return err
	}
	partner := ""
	if referral != nil && referral.AccountCreated == created {
		partner = string(users.UserPrincipal(referral.Partner))
		s.withhold("the assignment to partner "+referral.Partner, "assign the account again")
	}
	for secret := range secrets.List(s.Login, &err) {
		server, what := secret.Client.Server, "the password of "+secret.Client.String()
		switch {
		case secret.AccountCreated != created || secret.Revoked != 0:
		case server != "" && !slices.ContainsFunc(b.Servers, func(other machine.ServerBackup) bool { return other.Name == server }):
		case partner != "" && secret.By == partner:
			s.withhold(what, "the partner has set it")
		case !s.withholdIf(s.changes.has(passwordCredential, server), what):
			b.Secrets = append(b.Secrets, credentials.Item{Server: server, Hash: secret.Hash})
		}
	}
	if atrn != nil && atrn.AccountCreated == created && !s.withholdIf(s.changes.has(atrnCredential, ""), "the ATRN secret") {
		b.Secrets = append(b.Secrets, credentials.Item{ATRNSecret: atrn.Secret})
	}
	if totp != nil && totp.OwnerCreated == created && !s.withholdIf(s.changes.has(totpCredential, ""), "2FA") {
		b.TOTP = totp.Secret
		s.withhold("the 2FA recovery codes", "some may have been used after the backup")
	}
	return err
}

func (s *settingsReader) filterOf(domain mail.Domain) (b machine.FilterBackup, err error) {
	r, scope := policy.Reader{R: s.dir.R}, policy.Scope{Login: s.Login, Domain: domain}
	if b.Settings, err = r.StoredSettings(scope); err == nil {
		b.ListEnforced, err = r.ListEnforced(scope)
	}
	return b, err
}

func (s *settingsReader) forwardsOf(domain mail.Domain) (restored []relay.RestoredForward) {
	for _, f := range s.forwards[domain] {
		what := "the forward of " + cmp.Or(string(f.From), "the mailbox")
		if slices.ContainsFunc(f.To, s.isTaken) {
			s.withhold(what, "its destination now belongs to another account")
			continue
		}
		if s.withholdIf(s.changes.hasForward(f.From, s.backup.account, s.dir), what) {
			continue
		}
		rest := s.withoutStoppedCopies(&f)
		for _, to := range f.MissingFrom(rest) {
			s.withhold(what+" to "+string(to), "it was stopped, because its mailbox was disabled or had lost the address")
		}
		if rest != nil {
			restored = append(restored, relay.RestoredForward{From: f.From, Forward: *rest})
		}
	}
	return restored
}

// withoutStoppedCopies returns f without the stopped copies that a restore would restart, or nil if no destination is
// left. Those of a disabled mailbox would restart too, because mailboxes are restored after the forwards.
func (s *settingsReader) withoutStoppedCopies(f *relay.Forward) *relay.Forward {
	if live, _ := f.WithoutOrphans(s.cluster.Directory()); !f.SameSettings(live) {
		return f // this cluster has its own record of the former mailbox
	}
	rest, _ := f.ForExport(s.dir, true)
	if d, _ := s.dir.Lookup(f.From); d.User != nil && rest != nil {
		if m, _ := s.dir.StoredAccount(d.User.Login); m != nil && m.Inactive != "" {
			rest, _ = rest.WithoutCopies(s.dir)
		}
	}
	return rest
}

func (s *settingsReader) domain(d directory.Domain) (*machine.DomainBackup, error) {
	b := &machine.DomainBackup{Domain: d, Forwards: s.forwardsOf(d.Name), Addresses: s.backup.account.Addresses}
	s.withholdRoutes("domain "+string(d.Name), func(host string) bool {
		return s.changes.wasDroppedFromDomain(d.Name, func(last directory.Domain) bool {
			return slices.ContainsFunc(last.Routes(), func(r *nexthop.Route) bool { return r.Host == host })
		})
	}, b.Domain.Routes()...)
	b.Domain.DropEmptyRoutes()
	dkim, err1 := relay.Reader{R: s.dir.R}.DKIM(s.Login, d.Name)
	if dkim != nil && !s.withholdIf(s.changes.has(dkimCredential, string(d.Name)), "the DKIM key of "+string(d.Name)) {
		b.DKIM = dkim.Keys
	}
	lifetimes, err2 := spool.Reader{R: s.dir.R}.Lifetimes(spool.AccountQueue(s.Login), d.Name, d.Created)
	recipients, err3 := learned.Reader{R: s.dir.R}.ListedRecipients(s.Login, d.Name)
	filter, err4 := s.filterOf(d.Name)
	b.Lifetimes, b.Recipients, b.Filter = lifetimes.Lifetimes, recipients, filter
	source, err5 := sources.Reader{R: s.dir.R}.Backup(sources.Key{Login: s.Login, Domain: d.Name})
	if source != nil && s.withholdIf(s.changes.has(ldapCredential, string(d.Name)), "the LDAP server and password of "+string(d.Name)) {
		// The rest of the source marks the list as outdated. Without it, the list would reject every newer user.
		source.Settings.Server, source.Settings.Password = sources.Server{}, ""
	}
	b.LDAP = source
	return b, errors.Join(err1, err2, err3, err4, err5)
}

// restoreRest restores the domains and lists of a recreated account, and marks it as complete.
func (s *settingsReader) restoreRest(ctx context.Context) (err error) {
	if err := s.load(); err != nil {
		return err
	}
	for _, d := range s.domains {
		if slices.Contains(s.dir.ProviderDomains, d.Name) {
			s.report([]string{"domain " + string(d.Name) + ": it is now a domain of the provider"})
			continue
		}
		b, err := s.domain(d)
		if err == nil {
			err = s.propose(ctx, machine.RestoreSettings{Domain: b})
		}
		if err != nil {
			return err
		}
	}
	entries := slices.Collect(lists.Reader{R: s.dir.R}.Entries(s.Login, lists.Key{}, &err))
	for batch := range slices.Chunk(entries, lists.MaxBatch) {
		if err == nil {
			err = s.propose(ctx, machine.RestoreSettings{Lists: batch})
		}
	}
	if err != nil {
		return err
	}
	if !s.backup.account.IsMailbox() {
		s.result.notef("A recreated account has no passkeys, webhooks, mirrors, rules, port 25 exception or history. Set them up again if needed.")
	}
	return s.propose(ctx, machine.RestoreSettings{Last: true})
}

func (s *settingsReader) propose(ctx context.Context, c machine.RestoreSettings) error {
	c.Token, c.By = s.token, s.By
	result, err := command.Propose(ctx, s.cluster, c)
	if result.DomainAdded {
		s.result.Domains++
	} else {
		s.withheld = nil // they are settings of that domain
	}
	s.report(result.Omitted)
	return err
}

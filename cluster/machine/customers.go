package machine

import (
	"errors"
	"fmt"
	"math"
	"slices"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/directory"
	"bsmtpd/account/dnswatch/findings"
	"bsmtpd/account/events"
	"bsmtpd/account/mirror/catalog"
	"bsmtpd/account/port25"
	"bsmtpd/account/relay"
	"bsmtpd/filter/learned"
	"bsmtpd/filter/lists"
	"bsmtpd/filter/policy"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
	"bsmtpd/spool/folders"
)

// What other deciders keep for a customer begins empty, and leaves with him.

// putPolicy changes what a customer wants of the filter.
func putPolicy(m *moves, c policy.Put) (policy.Changed, error) {
	dir := directory.Reader{R: m.Tx}
	there, err := dir.Account(c.Whose.Login)
	if err != nil {
		return policy.Changed{}, err
	}
	if c.Whose.Domain != "" && there != nil {
		d, err := dir.Domain(c.Whose.Domain)
		if err != nil {
			return policy.Changed{}, err
		}
		if d == nil || d.Login != c.Whose.Login {
			there = nil
		}
	}
	if there == nil {
		return policy.Changed{}, mail.Fail(mail.NotFound, fmt.Sprintf("there is no %s of account %s", c.Whose, c.Whose.Login))
	}
	did, err := c.Apply(m.Tx)
	activated := false
	if err == nil && m.Since(15) {
		activated, err = c.MarkEnforced(m.Tx, did)
	}
	if err != nil || !activated && did.Before.String() == did.After.String() {
		return did, err
	}
	object := "account/" + string(c.Whose.Login)
	if c.Whose.Domain != "" {
		object = "domain/" + string(c.Whose.Domain)
	}
	return did, m.note(directory.AuditRecord{By: c.By, Action: "filter set", Object: object, Before: did.Before.String(), After: did.After.String()})
}

func removeAccount(m *moves, c directory.RemoveAccount) error {
	u, err := quota.Get(m.Tx, c.Login)
	if err != nil {
		return err
	}
	if u.Messages > 0 {
		return mail.Fail(mail.Conflict, fmt.Sprintf("account %s still holds %d messages (%s); deliver, bounce or remove them first: bsmtpd queue list --account %s",
			c.Login, u.Messages, mail.Size(u.Bytes), c.Login))
	}
	kept, _, err := spool.Reader{R: m.Tx}.Queue(spool.QuarantineQueue(c.Login))
	if err != nil && (mail.KindOf(err) != mail.Broken || kv.IsDamage(err)) {
		return err
	}
	if kept.Messages > 0 {
		return mail.Fail(mail.Conflict, fmt.Sprintf("account %s still has %d messages in quarantine; remove them first: bsmtpd quarantine remove --account %s",
			c.Login, kept.Messages, c.Login))
	}
	if err := errors.Join(c.Apply(m.Tx, m.Now), m.history.DeleteAccount(c.Login), folders.DeleteAccount(m.Tx, c.Login), m.PurgeDeleted(c.Login)); err != nil {
		return err
	}
	newer := m.ifAllSpeak(12, func() error {
		return errors.Join(findings.DeleteAccount(m.Tx, c.Login), port25.DeleteAccount(m.Tx, c.Login))
	})
	if m.feeds != nil {
		newer = errors.Join(newer, events.DeleteAccount(m.Tx, c.Login))
	}
	if err := errors.Join(learned.Leave(m.Tx, c.Login), newer); err != nil {
		return err
	}
	if err := m.ifAllSpeak(13, func() error { return forgetRules(m, c.Login, c.By) }); err != nil {
		return err
	}
	if m.Since(14) {
		if _, err := purgeRemovedDomains(&m.Txn, c.Login, math.MaxInt); err != nil {
			return err
		}
	}
	if m.Since(15) {
		if err := errors.Join(directory.RetireLogin(m.Tx, c.Login), directory.DeleteAccountAudit(m.Tx, c.Login)); err != nil {
			return err
		}
	}
	for _, q := range []spool.QueueName{spool.AccountQueue(c.Login), spool.MailboxQueue(c.Login), spool.QuarantineQueue(c.Login)} {
		if err := m.DeleteQueue(q); err != nil {
			return err
		}
	}
	forget := relay.PurgeAccount
	if c.KeepUsage {
		forget = relay.DeleteAccount
	}
	return errors.Join(quota.SetWarning(m.Tx, c.Login, quota.Warning{}), policy.Forget(m.Tx, policy.Whose{Login: c.Login}), lists.Forget(m.Tx, m.Now, c.Login), forget(m.Tx, c.Login), credentials.DeleteAccount(m.Tx, c.Login))
}

// putAccounts begins accounts with nothing that was known of others of that name.
func putAccounts(m *moves, c directory.PutAccounts) ([]directory.PutResult, error) {
	puts, err := applyAccounts(m, c)
	if err == nil {
		err = endClosedSessions(m, c, puts)
	}
	var made []mail.Login
	for i, p := range puts {
		if err != nil || !p.Created {
			continue
		}
		var a directory.Account
		if a, err = directory.CheckAccount(c.Items[i].Account); err == nil { // it was taken, so it is good
			err = errors.Join(learned.Enter(m.Tx, m.Now, a.Login), relay.PurgeAccount(m.Tx, a.Login))
			made = append(made, a.Login)
		}
	}
	if err != nil || len(made) == 0 {
		return puts, err
	}
	return puts, m.ifAllSpeak(12, func() (err error) {
		for _, login := range made {
			err = errors.Join(err, catalog.DeleteUsage(m.Tx, login))
		}
		return err
	})
}

// putDomains lets the filter forget domains that go to another account.
func putDomains(m *moves, c directory.PutDomains) ([]directory.PutResult, error) {
	var before []*directory.Domain
	for _, it := range c.Items[:min(len(c.Items), directory.MaxBatch)] {
		d, err := directory.CheckDomain(it.Domain)
		if err != nil {
			continue
		}
		old, err := m.domain(d.Name)
		if err != nil {
			return nil, err
		}
		// A domain may be listed twice. Leaving twice would replace its retained data with nothing.
		if old != nil && old.Login != d.Login && !(m.Since(14) && slices.ContainsFunc(before, func(o *directory.Domain) bool { return o.Name == old.Name })) {
			before = append(before, old)
		}
	}
	puts, err := c.Apply(m.Tx, m.Now)
	if err != nil {
		return nil, err
	}
	for _, old := range before {
		d, err := m.domain(old.Name)
		if err == nil && d != nil && d.Login != old.Login {
			err = leaveDomain(m, old)
		}
		if err != nil {
			return nil, err
		}
	}
	if m.Since(14) {
		err = restoreDomains(m, c.Items, puts)
	}
	return puts, err
}

func removeDomain(m *moves, c directory.RemoveDomain) error {
	old, err := m.domain(c.Name)
	if err != nil {
		return err
	}
	if err := c.Apply(m.Tx, m.Now); err != nil || old == nil {
		return err
	}
	return leaveDomain(m, old)
}

// leaveDomain forgets what belongs to an account's domain, which is its no more.
func leaveDomain(m *moves, d *directory.Domain) error {
	if m.Since(14) {
		if err := retainDomain(m, directory.AccountDomain{Login: d.Login, Name: d.Name}); err != nil {
			return err
		}
	}
	return errors.Join(learned.LeaveDomain(m.Tx, m.Now, d.Login, d.Name), policy.Forget(m.Tx, policy.Whose{Login: d.Login, Domain: d.Name}),
		relay.DeleteDomain(m.Tx, d.Login, d.Name), leaveMirror(m, d),
		m.ifAllSpeak(13, func() error { return m.DeleteLifetimes(spool.AccountQueue(d.Login), d.Name) }),
		m.ifAllSpeak(12, func() error { return findings.DeleteDomain(m.Tx, findings.Key{Login: d.Login, Domain: d.Name}) }))
}

// domain reads a domain; nil: there is none, or its row is damaged.
func (m *moves) domain(name mail.Domain) (*directory.Domain, error) {
	d, err := directory.Reader{R: m.Tx}.Domain(name)
	if err != nil && mail.KindOf(err) == mail.Broken && !kv.IsDamage(err) {
		return nil, nil
	}
	return d, err
}

// whose tells the filter's memory who is there. Many observations are about few.
func (m *moves) whose() learned.Whose {
	type pair struct {
		login  mail.Login
		domain mail.Domain
	}
	known := map[pair]bool{}
	return func(login mail.Login, domain mail.Domain) (is bool, err error) {
		key := pair{login, domain}
		if is, ok := known[key]; ok {
			return is, nil
		}
		if domain == "" {
			var a *directory.Account
			a, err = directory.Reader{R: m.Tx}.Account(login)
			is = a != nil
		} else {
			var d *directory.Domain
			d, err = m.domain(domain)
			is = d != nil && d.Login == login
		}
		if mail.KindOf(err) == mail.Broken && !kv.IsDamage(err) {
			err = nil
		}
		known[key] = is
		return is, err
	}
}

// changeRecipients does what somebody wants for the recipients of a domain.
func changeRecipients(m *moves, c learned.Change) (learned.Changed, error) {
	d, err := directory.Reader{R: m.Tx}.Domain(c.Domain)
	if err != nil {
		return learned.Changed{}, err
	}
	if d == nil {
		return learned.Changed{}, mail.Fail(mail.NotFound, fmt.Sprintf("there is no domain %s", c.Domain))
	}
	done, err := c.Apply(m.Tx, m.Now, d.Login)
	if err != nil {
		return done, err
	}
	action := "recipients set"
	if c.ForgetAll || len(c.Forget) > 0 {
		action = "recipients reset"
	}
	return done, m.audit(c.By, action, "domain/"+string(c.Domain), noted(map[string]any{
		"added": done.Added, "removed": done.Removed, "listed": done.Listed, "forgotten": done.Forgotten, "all forgotten": c.ForgetAll}), "")
}

// putLists writes entries of accounts that there are, for domains that are theirs.
func putLists(m *moves, c lists.Put) ([]lists.Done, error) {
	done, err := c.Apply(m.Tx, m.Now, directory.Reader{R: m.Tx}.CheckOwner)
	if err != nil {
		return nil, err
	}
	return done, auditLists(m, c, done)
}

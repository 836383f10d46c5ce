package accounts

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// This file imports and exports user mailboxes and password hashes.

// importMailboxes writes the user mailboxes. It runs after the accounts, when all domains exist.
func (imp *accountImporter) importMailboxes() error {
	plan := &imp.plan
	if plan.mailboxes.bits.Sign() == 0 {
		return nil
	}
	if err := imp.importFirst(plan.mailboxReleases); err != nil {
		return err
	}
	isWanted := func(index int) bool { return plan.mailboxes.has(index) && !plan.finished.has(index) }
	for rec, err := range imp.records(isWanted, nil) {
		lineErr, ok := errors.AsType[*directory.LineError](err)
		if ok && lineErr.Fatal && rec.Index < plan.mailboxes.bits.BitLen() { // it was readable before
			return imp.abortError("accounts", err)
		}
		if err != nil { // it has been reported
			continue
		}
		if err := imp.add(rec, nil); err != nil {
			return err
		}
	}
	return imp.commit()
}

// resolveMailbox fills in the login and owner of a user mailbox if its record omits them.
func (imp *accountImporter) resolveMailbox(rec *directory.Record) error {
	dir, a := imp.node.Directory(), &rec.Account
	if a.Owner == "" {
		d, err := dir.Domain(a.PrimaryAddress().Domain())
		if d == nil {
			return cmp.Or(err, fmt.Errorf("mailbox %s: no account has the domain %s; add it first", a.PrimaryAddress(), a.PrimaryAddress().Domain()))
		}
		a.Owner = d.Login
	}
	if !rec.ByAddress {
		return nil
	}
	m, err := dir.MailboxAt(a.Owner, a.PrimaryAddress())
	switch {
	case err != nil:
	case m == nil:
		a.Login, err = dir.FreeLogin(a.PrimaryAddress())
	case m.PrimaryAddress() != a.PrimaryAddress():
		err = fmt.Errorf("%s is an alias of mailbox %s", a.PrimaryAddress(), m.PrimaryAddress())
	default:
		a.Login = m.Login
	}
	return err
}

// checkMailbox checks the merged record a against the stored record old, which may be nil, and completes it if it
// is a user mailbox.
func (imp *accountImporter) checkMailbox(rec *directory.Record, old, a *directory.Account) error {
	if !a.IsMailbox() {
		return nil
	}
	if old != nil && !old.IsMailbox() { // it may belong to an unrelated customer
		return fmt.Errorf("%s is an account, which an import does not turn into a mailbox; choose another login, or see: bsmtpd mailbox convert --help", a.Login)
	}
	if err := endpoint.CheckNotRemoved(a); err != nil {
		return err
	}
	if a.Plan == directory.PlanPaid || a.Filtered || slices.ContainsFunc(slices.Collect(maps.Values(rec.Filter)), func(value string) bool { return value != "" }) {
		imp.noteNoEffect(fmt.Sprintf("the plan and filter settings have no effect for mailbox %s, because those of account %s apply", a.PrimaryAddress(), a.Owner))
	}
	if *cmp.Or(rec.Relay, new(false)) || *cmp.Or(rec.Suspended, new(false)) {
		imp.noteNoEffect(fmt.Sprintf("relay and suspended have no effect for mailbox %s; set them for account %s", a.PrimaryAddress(), a.Owner))
	}
	rec.Relay, rec.Suspended = nil, nil
	if a.WhenFull != "" {
		imp.noteNoEffect(fmt.Sprintf("when_full has no effect for mailbox %s, because that of account %s applies", a.PrimaryAddress(), a.Owner))
		a.WhenFull = ""
	}
	rec.Filter, a.Plan, a.Filtered = nil, directory.PlanFree, false // as they are stored
	imp.handler.Accounts.Mailboxes.fillQuota(imp.ctx, imp.node.Directory(), a)
	return nil
}

// mailboxAliasWarning returns a warning if the aliases column adds addresses to a user mailbox. The mailbox commands
// use that word for addresses in the customer's domains. old may be nil.
func mailboxAliasWarning(old, a *directory.Account) string {
	added := addAndRemove(nil, a.Aliases, cmp.Or(old, &directory.Account{}).Aliases)
	if !a.IsMailbox() || len(added) == 0 {
		return ""
	}
	return fmt.Sprintf("warning: the aliases column gives mailbox %s addresses at the provider's domains (%s); "+
		"for aliases at %s, empty that cell and add them to the mail_addresses column",
		a.PrimaryAddress(), strings.Join(added, ", "), a.PrimaryAddress().Domain())
}

// checkPassword validates a record's password hash. It clears the hash if it is locked or is the stored one, because
// setting it again would end the user's sessions. old may be nil.
func (imp *accountImporter) checkPassword(rec *directory.Record, old *directory.Account) error {
	hash, _, err := pwhash.Import(rec.PasswordHash)
	if errors.Is(err, pwhash.ErrLocked) { // includes an empty cell
		rec.PasswordHash = ""
		return nil
	}
	if err = cmp.Or(err, endpoint.CallerOf(imp.ctx).CheckRecentLogin()); err != nil {
		return fmt.Errorf("password_hash: %w", err)
	}
	if old != nil && hash != "" {
		if stored, _ := passwordHash(imp.node, old); stored == string(hash) { // an unreadable one is replaced
			rec.PasswordHash = ""
		}
	}
	return nil
}

// passwordChange describes what a record that has passed checkPassword does to the password.
func passwordChange(rec *directory.Record) []wire.Field {
	if rec.PasswordHash == "" {
		return nil
	}
	return []wire.Field{{Name: "password", New: "set"}}
}

// putPasswords stores the password hashes of records that have been written.
func (imp *accountImporter) putPasswords(recs []directory.Record) error {
	recs = slices.DeleteFunc(slices.Clone(recs), func(rec directory.Record) bool { return rec.PasswordHash == "" })
	if len(recs) == 0 {
		return nil
	}
	cmd := credentials.Put{By: endpoint.CallerOf(imp.ctx).Name}
	for _, rec := range recs {
		hash, err := imp.handler.Accounts.Mailboxes.Passwords.ImportHash(imp.ctx, rec.PasswordHash, imp.DryRun)
		if err != nil {
			return err
		}
		cmd.Items = append(cmd.Items, credentials.Item{Login: rec.Account.Login, Hash: hash})
	}
	results, err := command.Propose(imp.ctx, imp.node, cmd)
	for i := range results {
		if err := results[i].Err(); err != nil {
			imp.at(&recs[i])
			imp.reject("the password was not set: " + err.Error())
		}
	}
	return err
}

// passwordHash returns the password hash of an account or user mailbox, or "" if it has none.
func passwordHash(node Node, a *directory.Account) (string, error) {
	secret, err := node.Credentials().Secret(relay.Client{Login: a.Login})
	if secret == nil || secret.AccountCreated != a.Created {
		return "", err
	}
	return string(secret.Hash), nil
}

// ExportQuery holds the query parameters of an account export.
type ExportQuery struct {
	endpoint.FormatQuery
	Mailboxes bool `query:"mailboxes" doc:"also export each user mailbox, as a record after its account"`
	Passwords bool `query:"passwords" doc:"also export the password hashes. Operators only"`
}

func (q *ExportQuery) authorize(c endpoint.Caller) error {
	switch {
	case !q.Passwords:
		return nil
	case c.Account != "" || c.Partner != "" || !c.Scope.Allows(endpoint.ScopeAdmin):
		return mail.Fail(mail.Denied, "only an operator can export password hashes")
	}
	return c.CheckRecentLogin()
}

// writeRecord exports an account's record, and what q adds to it. Removed mailboxes are omitted.
func (h *ImportHandler) writeRecord(c endpoint.Caller, w *directory.RecordWriter, q *ExportQuery, account directory.Record) (err error) {
	records := []directory.Record{account}
	if q.Mailboxes {
		mailboxes, err := storedMailboxes(h.Node.Directory(), account.Account.Login)
		if err != nil {
			return err
		}
		for _, m := range mailboxes {
			if m.Removed == 0 {
				visible := c.VisibleAccount(*m)
				visible.Inactive = m.Inactive // as in the list of mailboxes, where the owner enters it
				records = append(records, directory.Record{Account: visible})
			}
		}
	}
	for _, rec := range records {
		if q.Passwords {
			if rec.PasswordHash, err = passwordHash(h.Node, &rec.Account); mail.KindOf(err) == mail.Broken {
				h.Log.Error("account export skipped a corrupt password", "account", rec.Account.Login, "error", err)
			} else if err != nil {
				return err
			}
		}
		if err := w.Write(rec); err != nil {
			return err
		}
	}
	return nil
}

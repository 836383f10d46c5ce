package partial

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/cluster/backup/repository"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// restoreMailboxes restores the user mailboxes of the account that j has restored, one at a time and each within
// budget. A mailbox whose names are taken is reported, and does not stop the others.
func (j *job) restoreMailboxes(ctx context.Context, budget memoryBudget) error {
	backup := directory.Reader{R: j.backup.records}
	state, stateErr := backup.RestoreState(j.backup.account)
	logins, err := backup.MailboxLogins(j.Login)
	j.backup, j.live = nil, nil // frees their memory
	if err = errors.Join(stateErr, err); err != nil {
		return err
	}
	for _, login := range logins {
		m := &job{Request: j.Request, cluster: j.cluster, source: j.source, budget: budget, checkSpace: j.checkSpace, ownerCustomer: state.Customer}
		m.Login = login
		err := m.restoreWithOwner(ctx)
		if kind := mail.KindOf(err); err != nil && m.token.Seq == 0 && (kind == mail.Conflict || kind == mail.Exists || kind == mail.NotFound || kind == mail.Limit) {
			m.result.FailedMailboxes++
			m.result.notef("Not restored: %v.", err)
			err = nil
		}
		name := string(login)
		if m.backup != nil {
			name = string(m.backup.account.PrimaryAddress())
		}
		if j.result.addMailbox(name, &m.result); err != nil {
			return err
		}
		if m.result.Mailboxes > 0 && !j.result.AccountCreated {
			j.result.notef("Mailbox %s was removed after the backup. Once it is restored, its user can log in unless it is disabled. "+
				"Remove it again if that is not wanted.", name)
			j.noteForwards(login)
		}
	}
	return nil
}

// noteForwards reports the forwards that apply again because a removed user mailbox has returned.
func (j *job) noteForwards(login mail.Login) {
	dir := j.cluster.Directory()
	m, _ := dir.Account(login)
	if m == nil || m.Inactive != "" {
		return
	}
	forwards, _ := relay.AddressForwards(dir, m)
	var destinations []string
	for _, f := range slices.AppendSeq(forwards, relay.Reader{R: dir.R}.Forwards(login, new(error))) {
		for _, to := range f.To {
			destinations = append(destinations, string(to))
		}
	}
	if len(destinations) > 0 {
		j.result.notef(`Once it is restored, mailbox %s forwards new mail to %s. Review that with "bsmtpd forward list %[1]s".`,
			m.PrimaryAddress(), strings.Join(destinations, ", "))
	}
}

// restoreWithOwner restores a user mailbox as part of its account. It skips a mailbox that is removed both in the
// backup and in the cluster.
func (j *job) restoreWithOwner(ctx context.Context) error {
	if err := j.read(ctx); err != nil {
		return err
	}
	live, err := j.cluster.Directory().Account(j.Login)
	if err != nil {
		return err
	}
	if j.backup.account.Removed != 0 && (live == nil || live.Removed != 0) {
		j.result.notef(`Not restored: it had been removed before the backup. To restore it, run "bsmtpd backup restore %s --account %s".`, j.backup.backup, j.Login)
		return nil
	}
	return j.run(ctx)
}

// addMailbox adds the result for a user mailbox to that for its account.
func (r *Result) addMailbox(name string, m *Result) {
	r.Folders, r.Moved, r.Mailboxes, r.FailedMailboxes = r.Folders+m.Folders, r.Moved+m.Moved, r.Mailboxes+m.Mailboxes, r.FailedMailboxes+m.FailedMailboxes
	parts := map[*Count]Count{&r.Mailbox: m.Mailbox, &r.Held: m.Held, &r.Quarantined: m.Quarantined, &r.Present: m.Present,
		&r.OverQuota: m.OverQuota, &r.Damaged: m.Damaged}
	for total, part := range parts {
		total.Messages, total.Bytes = total.Messages+part.Messages, total.Bytes+part.Bytes
	}
	r.Skipped = append(r.Skipped, m.Skipped[:min(len(m.Skipped), MaxReported-len(r.Skipped))]...)
	for _, note := range m.Notes {
		r.notef("Mailbox %s: %s", name, note)
	}
}

// readOwnerCustomer returns machine.StartRestore.OwnerCustomer.
func (j *job) readOwnerCustomer(ctx context.Context) (mail.Time, error) {
	login := j.backup.account.Owner
	if login == "" || j.ownerCustomer != 0 {
		return j.ownerCustomer, nil
	}
	var found records
	isWanted := recordFilter(login)
	err := readUntil(ctx, j.source, directory.MailboxIndexRecords.Prefix, func(key, value []byte) { // accounts and their restore states sort first
		if isWanted(key, value) {
			found.add(key, value)
		}
	})
	if err != nil {
		return 0, err
	}
	owner, err := directory.Reader{R: found}.Account(login)
	if owner == nil {
		return 0, errors.Join(err, mail.Failf(mail.Broken, "backup %s lacks account %s, the owner of %s", j.backup.backup, login, j.Login))
	}
	state, err := directory.Reader{R: found}.RestoreState(owner)
	return state.Customer, err
}

// resolveLogin returns the login of the user mailbox that has an address in a backup, and a login unchanged. A mailbox
// in use precedes the most recently removed one.
func resolveLogin(ctx context.Context, b *repository.Reader, name mail.Login) (mail.Login, error) {
	if !strings.Contains(string(name), "@") {
		return name, nil
	}
	var found *directory.Account
	accounts := kv.Prefix(directory.AccountRecords.Prefix)
	err := readUntil(ctx, b, string(accounts.To), func(key, value []byte) {
		var m directory.Account
		if !accounts.Contains(key) || !bytes.Contains(value, []byte(name)) || kv.Decode(value, &m) != nil || !slices.Contains(m.MailAddresses, mail.Address(name)) {
			return
		}
		if found == nil || m.Removed == 0 || found.Removed != 0 && m.Removed > found.Removed {
			found = &m
		}
	})
	switch {
	case err != nil:
		return "", err
	case found == nil:
		return "", mail.Failf(mail.NotFound, `backup %s has no mailbox %s; use the login for an account's own mailbox, or choose another backup from "bsmtpd backup list"`, b.Backup.ID, name)
	}
	return found.Login, nil
}

var errEndOfRange = errors.New("end of the range")

// readUntil calls visit for the records of a backup whose keys are less than end.
func readUntil(ctx context.Context, b *repository.Reader, end string, visit func(key, value []byte)) error {
	err := b.Records(ctx, func(key, value []byte) error {
		if string(key) >= end {
			return errEndOfRange
		}
		visit(key, value)
		return nil
	})
	if errors.Is(err, errEndOfRange) {
		return nil
	}
	return err
}

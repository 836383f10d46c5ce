package identity

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/internal/command"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// PasswordImportQuery holds the query parameters of a password import.
type PasswordImportQuery struct {
	DryRun bool   `query:"dry_run" doc:"report the changes without applying them"`
	Name   string `query:"name" maxLength:"255" doc:"file name to use in error messages"`
}

func (h *PasswordHandler) importPasswords(ctx context.Context, in *PasswordImportQuery) (*huma.StreamResponse, error) {
	return h.Streams.ImportBuffered(ctx, &endpoint.ImportQuery{DryRun: in.DryRun, Name: in.Name}, func(p *endpoint.Reporter, file *endpoint.ImportedFile) error {
		imp := &passwordImporter{Reporter: p, h: h, ctx: ctx, file: file}
		if err := imp.findConflicts(); err != nil {
			return err
		}
		for line, err := range pwhash.ReadFile(file.Open(), file.WarnTo(p)) {
			imp.Seen++
			if lineErr, ok := errors.AsType[*textfile.Error](err); ok {
				line.Number, err = lineErr.Line, lineErr.Err
			} else if err = imp.add(line); stopsImport(err) {
				return err
			}
			if err != nil {
				imp.Fail(fmt.Sprintf("%s:%d: %v", file.Name, line.Number, err))
			}
			if file.BatchIsFull(len(imp.batch), credentials.MaxBatch) {
				err = imp.commit()
			} else {
				err = imp.SendIfDue()
			}
			if err != nil {
				return err
			}
		}
		return imp.commit()
	})
}

// stopsImport reports whether an error is a failure of the server rather than of one line.
func stopsImport(err error) bool {
	var e *mail.Error
	return errors.As(err, &e) && e.Kind != mail.Invalid && e.Kind != mail.NotFound
}

// passwordImporter sets passwords in batches.
type passwordImporter struct {
	*endpoint.Reporter
	h     *PasswordHandler
	ctx   context.Context
	file  *endpoint.ImportedFile
	batch []credentials.Item
	lines []int // the line number of each item in batch

	warned bool // the warning about replacing existing passwords was sent
}

// passwordAssignment makes any two lines for one account conflict, whatever their passwords.
func passwordAssignment(login mail.Login, line int) endpoint.Assignment {
	return endpoint.Assignment{Key: "account " + string(login), Value: strconv.Itoa(line)}
}

// findConflicts makes the first pass over the file, to find accounts that appear on several lines, including
// locked and invalid ones.
func (imp *passwordImporter) findConflicts() error {
	for line, err := range pwhash.ReadFile(imp.file.Open(), nil) {
		if lineErr := new(textfile.Error); errors.As(err, &lineErr) && lineErr.Fatal {
			return endpoint.Invalid(err)
		}
		acct, err := imp.lookupAccount(line.Name)
		if err == nil {
			err = imp.file.Conflicts.Add(line.Number, passwordAssignment(acct.Login, line.Number))
		}
		if stopsImport(err) {
			return err
		}
	}
	return nil
}

// add checks a line and appends it to the batch.
func (imp *passwordImporter) add(line pwhash.Line) error {
	importedHash, _, hashErr := pwhash.Import(line.Hash)
	acct, err := imp.lookupAccount(line.Name)
	if err == nil {
		err = imp.file.Conflicts.Check(line.Number, passwordAssignment(acct.Login, line.Number))
	}
	if err == nil && hashErr == nil {
		err = endpoint.CheckNotRemoved(acct)
	}
	switch {
	case errors.Is(hashErr, pwhash.ErrLocked) && (acct == nil || err == nil): // most entries of a shadow file are locked
		if acct != nil {
			imp.file.WarnTo(imp.Reporter)(line.Number, fmt.Sprintf("%s: %v; the account is not changed", line.Name, hashErr))
		}
		imp.Done, imp.Unchanged = imp.Done+1, imp.Unchanged+1
		return nil
	case hashErr != nil && acct == nil: // the fields may be misaligned, so the name may be a password
		return hashErr
	case err != nil || hashErr != nil:
		return fmt.Errorf("%s: %w", line.Name, cmp.Or(err, hashErr))
	case !line.Expires.IsZero() && !line.Expires.After(imp.h.Node.Now().Std()):
		return fmt.Errorf("%s: the login expired on %s; remove the line or its expiration date", line.Name, line.Expires.Format(time.DateOnly))
	}
	old, err := imp.h.Node.Credentials().Secret(relay.Client{Login: acct.Login})
	switch {
	case endpoint.IsFatal(err):
		return err
	case old == nil || old.AccountCreated != acct.Created:
	case importedHash != "" && old.Hash == importedHash: // setting it again would end the customer's sessions
		imp.Done, imp.Unchanged = imp.Done+1, imp.Unchanged+1
		return nil
	case !imp.warned:
		imp.warned = true
		imp.file.WarnTo(imp.Reporter)(line.Number, line.Name+" already has a password; the import replaces existing passwords, even newer ones, and ends their sessions and passkeys")
	}
	h, err := imp.h.ImportHash(imp.ctx, line.Hash, imp.DryRun)
	if err != nil {
		return err
	}
	imp.batch, imp.lines = append(imp.batch, credentials.Item{Login: acct.Login, Hash: h}), append(imp.lines, line.Number)
	return nil
}

// lookupAccount returns the account or user mailbox for a login or an email address.
func (imp *passwordImporter) lookupAccount(name string) (*directory.Account, error) {
	dir := imp.h.Node.Directory()
	if strings.Contains(name, "@") {
		a, err := mail.ParseAddress(idn.AddressToASCII(name))
		if err != nil {
			return nil, endpoint.Invalid(err)
		}
		d, err := dir.Lookup(a)
		holder, err := endpoint.RequireFound(d.Holder(), err, "account", name)
		if err != nil {
			return nil, err
		}
		isOwn, err := standsForHolder(dir, d, mail.Address(strings.ToLower(string(a))))
		if err != nil {
			return nil, err
		}
		if !isOwn {
			return nil, mail.Failf(mail.NotFound, "the address has no mailbox of its own, so the password would open other mail of %s; "+
				"add a mailbox for it, or replace the address with %[1]s to set that password", holder.Login)
		}
		return holder, nil
	}
	login, err := endpoint.ParseLogin(name)
	if err != nil {
		return nil, err
	}
	acct, err := dir.Account(login)
	return endpoint.RequireFound(acct, err, "account", login)
}

// standsForHolder reports whether the password of a lowercase address may become that of the holder of its destination d.
// The address must be the holder's login at a provider domain, a user mailbox's primary address, or the account's only
// other address.
func standsForHolder(dir directory.Reader, d directory.Destination, a mail.Address) (bool, error) {
	switch {
	case d.Kind == directory.Mailbox && a.Local() == string(d.Holder().Login):
		return true, nil
	case d.User != nil:
		return a == d.User.PrimaryAddress(), nil
	}
	mailboxes, err := dir.MailboxLogins(d.Account.Login)
	if err != nil || len(mailboxes) > 0 {
		return false, err
	}
	domains, err := dir.DomainsOf(d.Account.Login)
	if err != nil {
		return false, err
	}
	locals := slices.Clone(d.Account.Aliases)
	for _, domain := range domains {
		hasOtherMail := domain.Kind != directory.KindMailbox || domain.Subdomains || len(domain.AddressRoutes) > 0
		if hasOtherMail {
			return false, nil
		}
		locals = append(locals, domain.Addresses...)
	}
	if len(locals) == 0 { // a mailbox domain always accepts the login
		return a.Local() == string(d.Account.Login), nil
	}
	return d.IsAssigned() && slices.Equal(locals, []string{a.Local()}), nil
}

func (imp *passwordImporter) commit() error {
	batch, lines := imp.batch, imp.lines
	imp.batch, imp.lines = nil, nil
	if len(batch) == 0 {
		return imp.SendIfDue()
	}
	results, err := command.Propose(imp.ctx, imp.file.Target, credentials.Put{Items: batch, By: endpoint.CallerOf(imp.ctx).Name})
	if err != nil {
		return mail.Failf(mail.KindOf(err), "the import stopped after %d passwords: %w; import the file again", imp.Done, err)
	}
	for i := range results {
		if err := results[i].Err(); err != nil {
			imp.Fail(fmt.Sprintf("%s:%d: %v", imp.file.Name, lines[i], err))
			continue
		}
		if imp.Done++; results[i].Created {
			imp.Created++
		}
	}
	return imp.SendIfDue()
}

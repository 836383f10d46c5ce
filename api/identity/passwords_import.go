package identity

import (
	"cmp"
	"context"
	"errors"
	"fmt"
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

// PasswordImport says what to do with a file of passwords.
type PasswordImport struct {
	DryRun bool   `query:"dry_run" doc:"report the changes without applying them"`
	Name   string `query:"name" maxLength:"255" doc:"file name to use in error messages"`
}

func (h *PasswordHandler) importPasswords(ctx context.Context, in *PasswordImport) (*huma.StreamResponse, error) {
	return h.Streams.ImportWhole(ctx, &endpoint.ImportQuery{DryRun: in.DryRun, Name: in.Name}, func(p *endpoint.Reporter, file *endpoint.ImportedFile) error {
		m := &passwordImporter{Reporter: p, h: h, ctx: ctx, file: file}
		if err := m.findConflicts(); err != nil {
			return err
		}
		for line, err := range pwhash.ReadFile(file.Open(), file.WarnTo(p)) {
			m.Seen++
			var bad *textfile.Error
			if errors.As(err, &bad) {
				line.Number, err = bad.Line, bad.Err
			} else if err = m.add(line); stopsImport(err) {
				return err
			}
			if err != nil {
				m.Fail(fmt.Sprintf("%s:%d: %v", file.Name, line.Number, err))
			}
			if len(m.batch) == credentials.MaxBatch {
				err = m.commit()
			} else {
				err = m.Tell()
			}
			if err != nil {
				return err
			}
		}
		return m.commit()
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
	lines []int // of batch

	warned bool // that existing passwords are replaced
}

// passwordAssignment makes any two lines for one account conflict, whatever their passwords.
func passwordAssignment(login mail.Login, line int) endpoint.Assignment {
	return endpoint.Assignment{Key: "account " + string(login), Value: strconv.Itoa(line)}
}

// findConflicts is the first pass. Locked and invalid lines count too: the remaining line's password
// would open the mail of their users.
func (m *passwordImporter) findConflicts() error {
	for line, err := range pwhash.ReadFile(m.file.Open(), nil) {
		if bad := new(textfile.Error); errors.As(err, &bad) && bad.Fatal {
			return endpoint.Invalid(err)
		}
		acct, err := m.account(line.Name)
		if err == nil {
			err = m.file.Conflicts.Add(line.Number, passwordAssignment(acct.Login, line.Number))
		}
		if stopsImport(err) {
			return err
		}
	}
	return nil
}

// add checks a line and appends it to the batch.
func (m *passwordImporter) add(line pwhash.Line) error {
	given, _, hashErr := pwhash.Import(line.Hash)
	acct, err := m.account(line.Name)
	if err == nil {
		err = m.file.Conflicts.Check(line.Number, passwordAssignment(acct.Login, line.Number))
	}
	switch {
	case errors.Is(hashErr, pwhash.ErrLocked) && (acct == nil || err == nil): // as most of a shadow file are
		if acct != nil {
			m.file.WarnTo(m.Reporter)(line.Number, fmt.Sprintf("%s: %v; the account is not changed", line.Name, hashErr))
		}
		m.Done, m.Unchanged = m.Done+1, m.Unchanged+1
		return nil
	case hashErr != nil && acct == nil: // the fields may be misaligned, so the name may be a password
		return hashErr
	case err != nil || hashErr != nil:
		return fmt.Errorf("%s: %w", line.Name, cmp.Or(err, hashErr))
	case !line.Expires.IsZero() && !line.Expires.After(m.h.Node.Now().Std()):
		return fmt.Errorf("%s: the login expired on %s; remove the line or its expiration date", line.Name, line.Expires.Format(time.DateOnly))
	}
	old, err := m.h.Node.Secrets().Secret(relay.Client{Login: acct.Login})
	switch {
	case err != nil && mail.KindOf(err) != mail.Broken:
		return err
	case old == nil || old.AccountCreated != acct.Created:
	case given != "" && old.Hash == given: // setting it again would end the customer's sessions
		m.Done, m.Unchanged = m.Done+1, m.Unchanged+1
		return nil
	case !m.warned:
		m.warned = true
		m.file.WarnTo(m.Reporter)(line.Number, line.Name+" already has a password; the import replaces existing passwords, even newer ones, and ends their sessions")
	}
	h := pwhash.Hash("")
	if !m.DryRun {
		if h, err = m.h.brought(m.ctx, line.Hash); err != nil {
			return err
		}
	}
	m.batch, m.lines = append(m.batch, credentials.Item{Login: acct.Login, Hash: h}), append(m.lines, line.Number)
	return nil
}

// account is that of a login, or of an address at the provider's domains.
func (m *passwordImporter) account(name string) (*directory.Account, error) {
	dir := m.h.Node.Directory()
	if strings.Contains(name, "@") {
		a, err := mail.ParseAddress(idn.AddressToASCII(name))
		if err != nil {
			return nil, endpoint.Invalid(err)
		}
		d, err := dir.Lookup(a)
		return endpoint.Found(d.Account, err, "account", name)
	}
	login, err := endpoint.LoginOf(name)
	if err != nil {
		return nil, err
	}
	acct, err := dir.Account(login)
	return endpoint.Found(acct, err, "account", login)
}

func (m *passwordImporter) commit() error {
	batch, lines := m.batch, m.lines
	m.batch, m.lines = nil, nil
	if len(batch) == 0 {
		return m.Tell()
	}
	if m.DryRun {
		for i := range batch {
			old, err := m.h.Node.Secrets().Secret(batch[i].Client())
			if err != nil && mail.KindOf(err) != mail.Broken {
				return err
			}
			if m.Done++; old == nil && err == nil {
				m.Created++
			}
		}
		return m.Tell()
	}
	done, err := command.Propose(m.ctx, m.h.Node, credentials.Put{Items: batch, By: endpoint.CallerOf(m.ctx).Name})
	if err != nil {
		return &mail.Error{Kind: mail.KindOf(err), Err: fmt.Errorf("the import stopped after %d passwords: %w; import the file again", m.Done, err)}
	}
	for i := range done {
		if err := done[i].Err(); err != nil {
			m.Fail(fmt.Sprintf("%s:%d: %v", m.file.Name, lines[i], err))
			continue
		}
		if m.Done++; done[i].Created {
			m.Created++
		}
	}
	return m.Tell()
}

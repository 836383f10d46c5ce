package api

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/directory"
	"bsmtpd/internal/textfile"
	"bsmtpd/mail"
	"bsmtpd/mail/idn"
)

// PasswordImport says what to do with a file of passwords.
type PasswordImport struct {
	DryRun bool   `query:"dry_run" doc:"write nothing, and tell what would happen"`
	Name   string `query:"name" maxLength:"255" doc:"the file's name, for the texts of errors"`
}

func (s *Server) importPasswords(ctx context.Context, in *PasswordImport) (*huma.StreamResponse, error) {
	return s.importFile(&ImportQuery{DryRun: in.DryRun, Name: in.Name}, func(p *reporter, file io.Reader, name string) error {
		m := &passwordImporter{reporter: p, s: s, ctx: ctx}
		for line, err := range pwhash.ReadFile(file) {
			if err != nil {
				var bad *textfile.Error
				if !errors.As(err, &bad) || bad.Fatal {
					return invalid(err)
				}
				m.Seen++
				m.fail(fmt.Sprintf("%s:%d: %v", name, bad.Line, bad.Err))
				continue
			}
			m.Seen++
			err = m.add(line)
			if errors.Is(err, pwhash.ErrLocked) { // as most of a shadow file are
				m.Done, m.Unchanged = m.Done+1, m.Unchanged+1
				err = nil
			}
			if err != nil {
				var e *mail.Error
				if errors.As(err, &e) && e.Kind != mail.Invalid && e.Kind != mail.NotFound {
					return err
				}
				m.fail(fmt.Sprintf("%s:%d: %s: %v", name, line.Number, line.Name, err))
			}
			if err := m.tell(); err != nil {
				return err
			}
		}
		return m.commit()
	})
}

// passwordImporter sets passwords in batches.
type passwordImporter struct {
	*reporter
	s     *Server
	ctx   context.Context
	batch []credentials.Item
}

func (m *passwordImporter) add(line pwhash.Line) error {
	if _, _, err := pwhash.Brought(line.Hash); err != nil {
		return invalid(err)
	}
	acct, err := m.account(line.Name)
	if err != nil {
		return err
	}
	h := pwhash.Hash("")
	if !m.DryRun {
		if h, err = m.s.brought(m.ctx, line.Hash); err != nil {
			return err
		}
	}
	if m.batch = append(m.batch, credentials.Item{Login: acct.Login, Hash: h}); len(m.batch) < credentials.MaxBatch {
		return nil
	}
	return m.commit()
}

// account is that of a login, or of an address at the provider's domains.
func (m *passwordImporter) account(name string) (*directory.Account, error) {
	dir := m.s.deps.Node.Directory()
	if strings.Contains(name, "@") {
		a, err := mail.ParseAddress(idn.Address(name))
		if err != nil {
			return nil, invalid(err)
		}
		d, err := dir.Lookup(a)
		return found(d.Account, err, "account", name)
	}
	login, err := loginOf(name)
	if err != nil {
		return nil, err
	}
	acct, err := dir.Account(login)
	return found(acct, err, "account", login)
}

func (m *passwordImporter) commit() error {
	batch := m.batch
	m.batch = nil
	if len(batch) == 0 {
		return m.tell()
	}
	if m.DryRun {
		m.Done += int64(len(batch))
		return m.tell()
	}
	done, err := m.s.deps.Node.PutSecrets(m.ctx, credentials.Put{Items: batch, By: callerOf(m.ctx).Name})
	if err != nil {
		return &mail.Error{Kind: mail.KindOf(err), Err: fmt.Errorf("the import stopped after %d passwords: %w; import the file again", m.Done, err)}
	}
	for i := range done {
		if err := done[i].Err(); err != nil {
			m.fail(err.Error())
			continue
		}
		if m.Done++; done[i].Created {
			m.Created++
		}
	}
	return m.tell()
}

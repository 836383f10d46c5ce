package mailbox

import (
	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// Session is a customer who has been let in.
type Session struct {
	Login mail.Login

	service        *Service
	actor          string    // for the history: "IMAP from 192.0.2.1"
	accountCreated mail.Time // his account

	validate func() error // checks the credential of the login; nil: the caller of Desk.Visit has authorized the client
}

// NewSession lets somebody at an account's mail of whom the caller knows that he may. by is who that is, for
// the history.
func (s *Service) NewSession(login mail.Login, actor string) (*Session, error) {
	a, err := s.deps.Directory.Account(login)
	if err != nil {
		return nil, err
	}
	if a == nil {
		return nil, mail.Fail(mail.NotFound, "account "+string(login)+" does not exist")
	}
	return &Session{Login: login, service: s, actor: actor, accountCreated: a.Created}, nil
}

// Validate is asked before each thing that a client wants. mail.Denied: the account was closed or removed
// since he came, or has another password; his connection is to end.
func (s *Session) Validate() error {
	if s.validate != nil {
		return s.validate()
	}
	_, err := s.account()
	return err
}

func (s *Session) account() (*directory.Account, error) {
	a, err := s.service.deps.Directory.Account(s.Login)
	if err == nil && (a == nil || a.Created != s.accountCreated) {
		err = mail.Fail(mail.Denied, "the account no longer exists")
	}
	return a, err
}

// Quota is how many bytes the account holds, mailbox and queue together, and how many it may.
func (s *Session) Quota() (used, limit int64, err error) {
	a, err := s.account()
	if err != nil {
		return 0, 0, err
	}
	u, err := s.service.deps.Quota.Usage(s.Login)
	return u.Bytes, s.service.deps.Limits().QuotaOf(a), err
}

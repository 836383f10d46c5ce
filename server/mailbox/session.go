package mailbox

import (
	"bsmtpd/account/capacity"
	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// Session is an authorized client's access to one account's mail.
type Session struct {
	Login mail.Login

	service        *Service
	actor          string    // recorded in the message history, such as "IMAP from 192.0.2.1"
	accountCreated mail.Time // distinguishes the account from a later one with the same login
	isUser         bool      // the login is a user mailbox, which has no queue

	recipient mail.Address // see RestrictTo

	validate func() error // checks the login's credential; nil if the caller of NewSession authorized the client
}

// NewSession returns a Session for an account. The caller must have authorized the client. actor identifies the
// client in the message history.
func (s *Service) NewSession(login mail.Login, actor string) (*Session, error) {
	a, err := s.deps.Directory.Account(login)
	if err != nil {
		return nil, err
	}
	if a == nil {
		return nil, mail.Fail(mail.NotFound, "account "+string(login)+" does not exist")
	}
	return &Session{Login: login, service: s, actor: actor, accountCreated: a.Created, isUser: a.IsMailbox()}, nil
}

// Validate must be called before each client request. It returns mail.Denied if the account has been disabled or
// removed, or its password changed, since the login. The connection must then be closed.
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

// Quota returns the usage and the limit that apply to new mail in the mailbox. For a restricted session, whose mail is
// in the queue, they are those of the whole account.
func (s *Session) Quota() (used, limit int64, err error) {
	a, err := s.account()
	if err != nil {
		return 0, 0, err
	}
	deps := &s.service.deps
	protocol, err := deps.Store.CommonProtocol()
	if err != nil {
		return 0, 0, err
	}
	r := capacity.Reader{R: deps.Quota.R, Limits: deps.Limits(), Protocol: protocol}
	read := r.Mailbox
	if s.recipient != "" {
		read = r.Whole
	}
	level, err := read(a)
	return level.Used, level.Limit, err
}

package mailbox

import (
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// Visit is a customer who has been let in.
type Visit struct {
	Login mail.Login

	desk *Desk
	by   string    // for the history: "IMAP from 192.0.2.1"
	made mail.Time // his account

	// When the password was set by which he has come in; nil: he was let in otherwise.
	password *mail.Time
}

// Visit lets somebody at an account's mail of whom the caller knows that he may. by is who that is, for
// the history.
func (d *Desk) Visit(login mail.Login, by string) (*Visit, error) {
	a, err := d.deps.Directory.Account(login)
	if err != nil {
		return nil, err
	}
	if a == nil {
		return nil, mail.Fail(mail.NotFound, "there is no account "+string(login))
	}
	return &Visit{Login: login, desk: d, by: by, made: a.Created}, nil
}

// Valid is asked before each thing that a client wants. mail.Denied: the account was closed or removed
// since he came, or has another password; his connection is to end.
func (v *Visit) Valid() error {
	a, err := v.account()
	if err != nil || v.password == nil {
		return err
	}
	if a.Inactive != "" {
		return mail.Fail(mail.Denied, "the account is closed")
	}
	set, err := v.passwordSet()
	if err == nil && set != *v.password {
		err = mail.Fail(mail.Denied, "the password has changed; log in again")
	}
	return err
}

func (v *Visit) account() (*directory.Account, error) {
	a, err := v.desk.deps.Directory.Account(v.Login)
	if err == nil && (a == nil || a.Created != v.made) {
		err = mail.Fail(mail.Denied, "the account is not there any more")
	}
	return a, err
}

// passwordSet is 0 where none is kept here.
func (v *Visit) passwordSet() (mail.Time, error) {
	s, err := v.desk.deps.Secrets.Secret(relay.Client{Login: v.Login})
	if err != nil || s == nil {
		return 0, err
	}
	return s.Set, nil
}

// Room is how many bytes the account holds, mailbox and queue together, and how many it may.
func (v *Visit) Room() (used, most int64, err error) {
	a, err := v.account()
	if err != nil {
		return 0, 0, err
	}
	u, err := v.desk.deps.Quota.Of(v.Login)
	return u.Bytes, v.desk.deps.Limits().QuotaOf(a), err
}

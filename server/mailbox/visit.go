package mailbox

import (
	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// Visit is a customer who has been let in.
type Visit struct {
	Login mail.Login

	desk *Desk
	by   string    // for the history: "IMAP from 192.0.2.1"
	made mail.Time // his account

	validate func() error // checks the credential of the login; nil: the caller of Desk.Visit has authorized the client
}

// Visit lets somebody at an account's mail of whom the caller knows that he may. by is who that is, for
// the history.
func (d *Desk) Visit(login mail.Login, by string) (*Visit, error) {
	a, err := d.deps.Directory.Account(login)
	if err != nil {
		return nil, err
	}
	if a == nil {
		return nil, mail.Fail(mail.NotFound, "account "+string(login)+" does not exist")
	}
	return &Visit{Login: login, desk: d, by: by, made: a.Created}, nil
}

// Valid is asked before each thing that a client wants. mail.Denied: the account was closed or removed
// since he came, or has another password; his connection is to end.
func (v *Visit) Valid() error {
	if v.validate != nil {
		return v.validate()
	}
	_, err := v.account()
	return err
}

func (v *Visit) account() (*directory.Account, error) {
	a, err := v.desk.deps.Directory.Account(v.Login)
	if err == nil && (a == nil || a.Created != v.made) {
		err = mail.Fail(mail.Denied, "the account no longer exists")
	}
	return a, err
}

// Room is how many bytes the account holds, mailbox and queue together, and how many it may.
func (v *Visit) Room() (used, most int64, err error) {
	a, err := v.account()
	if err != nil {
		return 0, 0, err
	}
	u, err := v.desk.deps.Quota.Usage(v.Login)
	return u.Bytes, v.desk.deps.Limits().QuotaOf(a), err
}

package tracking

import (
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

// forwardDestinations holds the current destinations of the forwards in an account.
type forwardDestinations struct {
	account    destinationSet // of the account's forwards, which its partner can list
	users      destinationSet // of the users' own forwards
	incomplete bool           // a user's forward could not be read
}

func readForwardDestinations(dir directory.Reader, account mail.Login) *forwardDestinations {
	d := &forwardDestinations{account: destinationSet{}, users: destinationSet{}}
	_ = d.account.addForwardsOf(dir, account) // an unreadable destination stays hidden
	mailboxes, err := dir.MailboxLogins(account)
	d.incomplete = err != nil
	for _, login := range mailboxes {
		if err := d.users.addForwardsOf(dir, login); err != nil {
			d.incomplete = true
		}
	}
	return d
}

// isUsers reports whether a user may be forwarding to an address.
func (d *forwardDestinations) isUsers(a mail.Address) bool { return d.incomplete || d.users.has(a) }

// destinationSet is a set of addresses, and of domains in the form "@domain".
type destinationSet map[mail.Address]bool

func (s destinationSet) addForwardsOf(dir directory.Reader, login mail.Login) (err error) {
	for f := range (relay.Reader{R: dir.R}).Forwards(login, &err) {
		for _, to := range f.To {
			s[to] = true
		}
	}
	return err
}

func (s destinationSet) has(a mail.Address) bool { return s[a] || s[mail.Address("@"+a.Domain())] }

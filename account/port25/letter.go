package port25

import (
	"fmt"
	"net/netip"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// About is what a letter tells.
type About string

// To the customer.
const (
	WasGranted   About = "granted"
	WasRefused   About = "refused"
	WasWithdrawn About = "withdrawn"
	Found        About = "found"
	Complained   About = "complained"
	Tested       About = "tested" // and the block stays
	Remarked     About = "remarked"
	Lifted       About = "lifted"
	Silent       About = "silent" // his deadline has passed
)

// To the provider.
const (
	Requested About = "requested"
	Undecided About = "undecided"
	Answered  About = "answered"
	Overdue   About = "overdue" // anybody's deadline has passed
)

// ToProvider reports who gets the letter.
func (a About) ToProvider() bool {
	return a == Requested || a == Undecided || a == Answered || a == Overdue
}

// maxOwed letters wait in a dossier; the oldest makes room.
const maxOwed = 64

// Letter is one that is owed. Its words are chosen when it is written, from the dossier as it is then.
type Letter struct {
	Number  int        `cbor:"1,keyasint"`
	About   About      `cbor:"2,keyasint"`
	Address netip.Addr `cbor:"3,keyasint,omitempty"`
	Case    int        `cbor:"4,keyasint,omitempty"`
}

func (e *edit) owe(l Letter) {
	e.Owed = slices.DeleteFunc(e.Owed, func(o Letter) bool { return o.About == l.About && o.Address == l.Address && o.Case == l.Case })
	e.Counter++
	l.Number = e.Counter
	e.Owed = append(e.Owed[max(0, len(e.Owed)-maxOwed+1):], l)
}

// Told notes that a letter is written; the same command queues it. mail.NotFound: it was before.
type Told struct {
	Login  mail.Login `cbor:"1,keyasint"`
	Number int        `cbor:"2,keyasint"`
}

// Apply does it.
func (c Told) Apply(tx kv.Tx, now mail.Time) (Done, error) {
	return change(tx, now, c.Login, func(e *edit) error {
		i := slices.IndexFunc(e.Owed, func(l Letter) bool { return l.Number == c.Number })
		if i < 0 {
			return mail.Fail(mail.NotFound, fmt.Sprintf("notification %d for account %s is not pending", c.Number, c.Login))
		}
		e.Owed = slices.Delete(e.Owed, i, i+1)
		return nil
	})
}

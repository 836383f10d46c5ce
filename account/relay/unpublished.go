package relay

import (
	"fmt"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Unpublished is that a customer's domain does not say in DNS that this server may send its mail, or
// did not lately.
//
//	Rr/<login>\0<domain>  Unpublished
type Unpublished struct {
	Told mail.Time `cbor:"1,keyasint"`           // when the customer heard of it
	Over bool      `cbor:"2,keyasint,omitempty"` // it says so now
}

const unpublishedRows = "Rr/"

func unpublishedKey(login mail.Login, d mail.Domain) []byte {
	return append(ofAccount(unpublishedRows, login), d...)
}

// unpublishedTable treats a damaged record as absent.
var unpublishedTable = kv.Table[Unpublished]{Prefix: unpublishedRows}

// Unpublished reads it; nil: all was well lately, or the row is damaged, and is written anew.
func (r Reader) Unpublished(login mail.Login, d mail.Domain) (*Unpublished, error) {
	return unpublishedTable.Get(r.R, unpublishedKey(login, d))
}

// News says whether it is news that the record is wrong, or right, and whether the customer is to
// hear of it: at once, and in a week not again. u is what was known; nil: nothing.
func (u *Unpublished) News(wrong bool, now mail.Time) (news, tell bool) {
	switch {
	case u == nil:
		return wrong, wrong
	case wrong && u.Over:
		return true, now.Sub(u.Told) >= tellAgain
	}
	return wrong == u.Over, false
}

// NotePublished notes whether a domain's record lets this server send.
type NotePublished struct {
	Login  mail.Login  `cbor:"1,keyasint"`
	Domain mail.Domain `cbor:"2,keyasint"` // of the account, as its caller has made sure
	Wrong  bool        `cbor:"3,keyasint,omitempty"`
}

// Apply does it, and says whether the customer is to hear of it. mail.NotFound: it is no news.
func (c NotePublished) Apply(tx kv.Tx, now mail.Time) (tell bool, err error) {
	was, err := Reader{tx}.Unpublished(c.Login, c.Domain)
	if err != nil {
		return false, err
	}
	news, tell := was.News(c.Wrong, now)
	if !news {
		return false, mail.Fail(mail.NotFound, fmt.Sprintf("the SPF status of %s is unchanged", c.Domain))
	}
	is := Unpublished{Told: now, Over: !c.Wrong}
	if !tell {
		is.Told = was.Told
	}
	return tell, unpublishedTable.Put(tx, unpublishedKey(c.Login, c.Domain), is)
}

// Package inbox stores the links of emergency inboxes. A [Link] lets its holder read the queued mail of one pushed
// address, and send as that address, while the customer's server is down. [Reader] reads the links, and [Submission]
// enforces the sending limit.
//
// The package is deterministic: the proposer of a command generates the secret code of a link, and only its digest is
// stored.
package inbox

import (
	"encoding/hex"
	"fmt"
	"iter"
	"time"

	"bsmtpd/account/auth/users"
	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Version is the protocol version that introduced emergency inboxes.
const Version = 25

// EligibilityVersion is the protocol version from which a link ends when its address stops being eligible.
const EligibilityVersion = 26

// Limits on links.
const (
	MaxLifetime        = 14 * day
	MaxBatch           = 500  // links in one Create
	MaxLinksPerAccount = 2000 // unexpired links
	MaxUsesPerDay      = 100  // logins with one link; each writes an audit record
)

const (
	day     = 24 * time.Hour
	idBytes = 6
)

// Link gives access to the emergency inbox of an address. An address can have several links.
type Link struct {
	Login   mail.Login   `cbor:"1,keyasint"`
	Digest  users.Digest `cbor:"2,keyasint"` // of the link's code; see DigestOf
	Address mail.Address `cbor:"3,keyasint"` // in the form of relay.NormalizeAddress
	Domain  mail.Domain  `cbor:"4,keyasint"` // the account's domain that has the address, which may be in a subdomain
	Created mail.Time    `cbor:"5,keyasint"`
	Expires mail.Time    `cbor:"6,keyasint"`
	By      string       `cbor:"7,keyasint"`

	Uses     int       `cbor:"8,keyasint,omitempty"`
	LastUsed mail.Time `cbor:"9,keyasint,omitempty"`
	DayStart mail.Time `cbor:"10,keyasint,omitempty"` // the first of the uses that DayUses counts
	DayUses  int       `cbor:"11,keyasint,omitempty"`
}

// ID identifies the link within its account. It grants no access.
func (l *Link) ID() string { return IDOf(l.Digest) }

// IDOf returns the ID of the link whose code has the digest d.
func IDOf(d users.Digest) string { return hex.EncodeToString(d[:idBytes]) }

// Covers reports whether mail for a recipient is in the emergency inbox of address, which must be normalized. A tag
// makes a different address, because only the customer's server knows who gets that mail.
func Covers(address, recipient mail.Address) bool {
	return relay.NormalizeAddress(recipient) == address
}

// IsEligible reports whether an address with the destination d may have a link of the account. Its mail must be pushed
// to the account's server.
func IsEligible(login mail.Login, d directory.Destination) bool {
	return d.Account != nil && d.Account.Login == login && !d.InMailbox()
}

// ErrEnded returns the error for a link that is unknown or no longer valid.
func ErrEnded() error {
	return mail.Fail(mail.Denied, "this emergency inbox link is mistyped, has expired or was revoked; ask the account's owner for a new one").
		WithCode(mail.CodeLinkExpired)
}

func accountKey(prefix string, login mail.Login) []byte {
	return []byte(prefix + string(login) + "\x00")
}

func linkKey(login mail.Login, id string) []byte { return append(accountKey(linkPrefix, login), id...) }

func codeKey(d users.Digest) []byte { return append([]byte(codePrefix), d[:]...) }

var linkTable = kv.Table[Link]{Prefix: linkPrefix, DecodeError: damagedRecord}

func damagedRecord(key []byte, err error) error {
	return &mail.Error{Op: "inbox", Kind: mail.Broken, Err: fmt.Errorf("record %q of an emergency inbox is damaged: %w", key, err)}
}

// Reader reads links from the state store. It returns mail.Broken for a record that cannot be decoded.
type Reader struct{ R kv.Reader }

// Link returns an account's link with the given ID. It returns ErrEnded unless that link is unexpired.
func (r Reader) Link(login mail.Login, id string, now mail.Time) (*Link, error) {
	link, err := linkTable.Get(r.R, linkKey(login, id))
	if err != nil {
		return nil, err
	}
	if link == nil || link.Expires <= now {
		return nil, ErrEnded()
	}
	return link, nil
}

// LinkByDigest is like Link, for the link whose code has the digest d.
func (r Reader) LinkByDigest(d users.Digest, now mail.Time) (*Link, error) {
	login, err := r.R.Get(codeKey(d))
	if err != nil {
		return nil, err
	}
	link, err := r.Link(mail.Login(login), IDOf(d), now)
	if err == nil && link.Digest != d {
		return nil, ErrEnded()
	}
	return link, err
}

// Links iterates over an account's unexpired links, in the order of their IDs.
func (r Reader) Links(login mail.Login, now mail.Time, errp *error) iter.Seq[Link] {
	return func(yield func(Link) bool) {
		for link := range linkTable.Scan(r.R, kv.Prefix(accountKey(linkPrefix, login)), errp) {
			if link.Expires > now && !yield(link) {
				return
			}
		}
	}
}

// IsCovered reports whether an unexpired link of the account shows the mail for an address.
func (r Reader) IsCovered(login mail.Login, recipient mail.Address, now mail.Time) (covered bool, err error) {
	for link := range r.Links(login, now, &err) {
		if Covers(link.Address, recipient) {
			return true, nil
		}
	}
	return false, mail.IgnoreUndecodable(err) // a damaged link opens nothing
}

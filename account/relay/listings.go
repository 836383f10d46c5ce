package relay

import (
	"fmt"
	"iter"
	"net/netip"
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Listing is what block lists say of a customer's server, since they last had it.
//
//	Rp/<login>\0<server>  Listing
type Listing struct {
	Lists []string  `cbor:"1,keyasint,omitempty"` // none: it was taken off
	Told  mail.Time `cbor:"2,keyasint"`           // when the customer heard that it is listed
}

const listingRows = "Rp/"

// Bounds of a Listing.
const (
	maxLists  = 50
	tellAgain = 7 * 24 * time.Hour // after that time he hears of it again, if it was off in between
)

func listingKey(c Client) []byte { return append(ofAccount(listingRows, c.Login), c.Server...) }

// listingTable treats a damaged record as absent.
var listingTable = kv.Table[Listing]{Prefix: listingRows}

// Listing reads it; nil: no list had the server lately, or its row is damaged, and is written anew.
func (r Reader) Listing(c Client) (*Listing, error) {
	return listingTable.Get(r.R, listingKey(c))
}

// News says whether it is news that these lists have a server, and whether the customer is to hear
// of it. l is what was known; nil: nothing.
func (l *Listing) News(lists []string, now mail.Time) (news, tell bool) {
	switch {
	case l == nil:
		return len(lists) > 0, len(lists) > 0
	case len(lists) > 0 && len(l.Lists) == 0:
		return true, now.Sub(l.Told) >= tellAgain
	}
	return !slices.Equal(l.Lists, lists), false
}

// NoteLists notes which block lists have a customer's server; none: it was taken off.
type NoteLists struct {
	Login mail.Login `cbor:"1,keyasint"`
	Name  string     `cbor:"2,keyasint"`
	Lists []string   `cbor:"3,keyasint,omitempty"`
}

// Apply does it, and says whether the customer is to hear of it. mail.NotFound: it is no news, or
// there is no such server any more.
func (c NoteLists) Apply(tx kv.Tx, now mail.Time) (tell bool, err error) {
	who := Client{c.Login, c.Name}
	if len(c.Lists) > maxLists {
		return false, mail.Fail(mail.Invalid, fmt.Sprintf("too many DNSBLs: %d (limit %d)", len(c.Lists), maxLists))
	}
	if there, err := tx.Get(serverKey(who)); err != nil {
		return false, err
	} else if there == nil {
		return false, mail.Fail(mail.NotFound, fmt.Sprintf("account %s has no server %s", c.Login, c.Name))
	}
	was, err := Reader{tx}.Listing(who)
	if err != nil {
		return false, err
	}
	news, tell := was.News(c.Lists, now)
	if !news {
		return false, mail.Fail(mail.NotFound, fmt.Sprintf("the DNSBL listings of server %s are unchanged", who))
	}
	is := Listing{Lists: c.Lists, Told: now}
	if !tell && was != nil {
		is.Told = was.Told
	}
	return tell, listingTable.Put(tx, listingKey(who), is)
}

// Addresses gives all servers that are known by their addresses.
func (r Reader) Addresses(err *error) iter.Seq2[netip.Addr, Client] {
	return func(yield func(netip.Addr, Client) bool) {
		for k, v := range r.R.Scan([]byte(addressRows), kv.PrefixEnd([]byte(addressRows)), err) {
			name := string(k[len(addressRows):])
			if a, perr := netip.ParseAddr(name); perr == nil && !yield(a, Client{mail.Login(v), name}) {
				return
			}
		}
	}
}

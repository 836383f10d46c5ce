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
	Lists      []string  `cbor:"1,keyasint,omitempty"` // none: it was taken off
	NotifiedAt mail.Time `cbor:"2,keyasint"`           // when the customer heard that it is listed
}

const listingPrefix = "Rp/"

// Bounds of a Listing.
const (
	maxLists         = 50
	renotifyInterval = 7 * 24 * time.Hour // after that time he hears of it again, if it was off in between
)

func listingKey(c Client) []byte { return append(accountKey(listingPrefix, c.Login), c.Server...) }

// listingTable treats a damaged record as absent.
var listingTable = kv.Table[Listing]{Prefix: listingPrefix}

// Listing reads it; nil: no list had the server lately, or its row is damaged, and is written anew.
func (r Reader) Listing(c Client) (*Listing, error) {
	return listingTable.Get(r.R, listingKey(c))
}

// Diff says whether it is news that these lists have a server, and whether the customer is to hear
// of it. l is what was known; nil: nothing.
func (l *Listing) Diff(lists []string, now mail.Time) (changed, notify bool) {
	switch {
	case l == nil:
		return len(lists) > 0, len(lists) > 0
	case len(lists) > 0 && len(l.Lists) == 0:
		return true, now.Sub(l.NotifiedAt) >= renotifyInterval
	}
	return !slices.Equal(l.Lists, lists), false
}

// RecordListings notes which block lists have a customer's server; none: it was taken off.
type RecordListings struct {
	Login mail.Login `cbor:"1,keyasint"`
	Name  string     `cbor:"2,keyasint"`
	Lists []string   `cbor:"3,keyasint,omitempty"`
}

// Apply does it, and says whether the customer is to hear of it. mail.NotFound: it is no news, or
// there is no such server any more.
func (c RecordListings) Apply(tx kv.Tx, now mail.Time) (notify bool, err error) {
	client := Client{c.Login, c.Name}
	if len(c.Lists) > maxLists {
		return false, mail.Fail(mail.Invalid, fmt.Sprintf("too many DNSBLs: %d (limit %d)", len(c.Lists), maxLists))
	}
	if row, err := tx.Get(serverKey(client)); err != nil {
		return false, err
	} else if row == nil {
		return false, mail.Fail(mail.NotFound, fmt.Sprintf("account %s has no server %s", c.Login, c.Name))
	}
	old, err := Reader{tx}.Listing(client)
	if err != nil {
		return false, err
	}
	changed, notify := old.Diff(c.Lists, now)
	if !changed {
		return false, mail.Fail(mail.NotFound, fmt.Sprintf("the DNSBL listings of server %s are unchanged", client))
	}
	updated := Listing{Lists: c.Lists, NotifiedAt: now}
	if !notify && old != nil {
		updated.NotifiedAt = old.NotifiedAt
	}
	return notify, listingTable.Put(tx, listingKey(client), updated)
}

// Addresses gives all servers that are known by their addresses.
func (r Reader) Addresses(err *error) iter.Seq2[netip.Addr, Client] {
	return func(yield func(netip.Addr, Client) bool) {
		for k, v := range r.R.Scan([]byte(addressPrefix), kv.PrefixEnd([]byte(addressPrefix)), err) {
			name := string(k[len(addressPrefix):])
			if a, perr := netip.ParseAddr(name); perr == nil && !yield(a, Client{mail.Login(v), name}) {
				return
			}
		}
	}
}

package relay

import (
	"iter"
	"net/netip"
	"slices"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Listing is the DNSBL status of a customer's server that is or was listed.
type Listing struct {
	Lists      []string  `cbor:"1,keyasint,omitempty"` // empty if the server was delisted
	NotifiedAt mail.Time `cbor:"2,keyasint"`           // when the customer was notified of the listing
}

// Limits on listings and their notices.
const (
	maxLists         = 50
	renotifyInterval = 7 * 24 * time.Hour // minimum time between notices when a problem recurs
)

func listingKey(c Client) []byte { return append(accountKey(listingPrefix, c.Login), c.Server...) }

// listingTable treats a damaged record as absent.
var listingTable = kv.Table[Listing]{Prefix: listingPrefix}

// Listing returns a server's DNSBL status. It returns nil if no listing is recorded or the record is damaged, in
// which case the next listing overwrites it.
func (r Reader) Listing(c Client) (*Listing, error) {
	return listingTable.Get(r.R, listingKey(c))
}

// Diff compares the DNSBLs that currently list a server with the stored status l, which may be nil. It reports
// whether they differ and whether the customer should be notified.
func (l *Listing) Diff(lists []string, now mail.Time) (changed, notify bool) {
	switch {
	case l == nil:
		return len(lists) > 0, len(lists) > 0
	case len(lists) > 0 && len(l.Lists) == 0:
		return true, now.Sub(l.NotifiedAt) >= renotifyInterval
	}
	return !slices.Equal(l.Lists, lists), false
}

// RecordListings is the command that stores which DNSBLs list a customer's server. Empty Lists means that the
// server was delisted.
type RecordListings struct {
	Login mail.Login `cbor:"1,keyasint"`
	Name  string     `cbor:"2,keyasint"`
	Lists []string   `cbor:"3,keyasint,omitempty"`
}

// Apply stores the listings and reports whether the customer should be notified. It fails with mail.NotFound if
// nothing changed or the server no longer exists.
func (c RecordListings) Apply(tx kv.Tx, now mail.Time) (notify bool, err error) {
	client := Client{c.Login, c.Name}
	if len(c.Lists) > maxLists {
		return false, mail.Failf(mail.Invalid, "too many DNSBLs: %d (limit %d)", len(c.Lists), maxLists)
	}
	if row, err := tx.Get(serverKey(client)); err != nil {
		return false, err
	} else if row == nil {
		return false, mail.Failf(mail.NotFound, "account %s has no server %s", c.Login, c.Name)
	}
	old, err := Reader{tx}.Listing(client)
	if err != nil {
		return false, err
	}
	changed, notify := old.Diff(c.Lists, now)
	if !changed {
		return false, mail.Failf(mail.NotFound, "the DNSBL listings of server %s are unchanged", client)
	}
	updated := Listing{Lists: c.Lists, NotifiedAt: now}
	if !notify && old != nil {
		updated.NotifiedAt = old.NotifiedAt
	}
	return notify, listingTable.Put(tx, listingKey(client), updated)
}

// Addresses iterates over all servers that are registered by IP address.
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

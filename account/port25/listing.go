package port25

import (
	"errors"
	"net/netip"
	"slices"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

const (
	maxListings = 1024 // per account

	// listingLag is how long after a case was closed a new listing may still refer to the problem of that case.
	listingLag = 7 * day
)

// Listing is a known entry of an address on an open relay list. It is kept until the list drops the entry, so that
// one entry opens only one case.
type Listing struct {
	Address netip.Addr `cbor:"1,keyasint"`
	List    string     `cbor:"2,keyasint"`
}

// RecordListings is the command that records what open relay lists report about an address. A new entry opens a
// case (guarantee A12). A list that gave no valid answer is in neither Listed nor Unlisted.
type RecordListings struct {
	Login    mail.Login `cbor:"1,keyasint"`
	Address  netip.Addr `cbor:"2,keyasint"`
	Listed   []string   `cbor:"3,keyasint,omitempty"`
	Unlisted []string   `cbor:"4,keyasint,omitempty"`
	Testable bool       `cbor:"5,keyasint,omitempty"` // the address can be tested
}

// Changes reports whether the command would change a record.
func (c RecordListings) Changes(rec *Record) bool {
	return len(c.newLists(rec)) > 0 || slices.ContainsFunc(rec.Listings, c.removes)
}

func (c RecordListings) removes(l Listing) bool {
	return l.Address == c.Address && slices.Contains(c.Unlisted, l.List)
}

func (c RecordListings) newLists(rec *Record) []string {
	lists := slices.Clone(c.Listed[:min(len(c.Listed), maxBlocklists)])
	return slices.DeleteFunc(lists, func(list string) bool { return slices.Contains(rec.Listings, Listing{c.Address, list}) })
}

// Apply implements Command. Result.Case is set if the listing was added to a case.
func (c RecordListings) Apply(tx kv.Tx, now mail.Time) (Result, error) {
	return update(tx, now, c.Login, func(e *editor) error {
		if err := e.checkOwned(c.Address); err != nil {
			return err
		}
		e.Listings = slices.DeleteFunc(e.Listings, c.removes)
		lists := c.newLists(e.Record)
		if len(lists) == 0 {
			return nil
		}
		if len(e.Listings)+len(lists) > maxListings {
			return mail.Failf(mail.Limit, "account %s has reached the limit of %d open relay listings", c.Login, maxListings)
		}
		for _, list := range lists {
			e.Listings = append(e.Listings, Listing{c.Address, list})
		}
		if e.openCaseFor(c.Address) != nil {
			return e.addListing(c.Address, lists)
		}
		if t := e.LatestTest(c.Address); c.Testable && (t == nil || !t.IsActive()) {
			if _, err := e.queueTest(c.Address, CauseListing, SystemActor); err != nil {
				return err
			}
		}
		if find(e.Cases, func(cs *Case) bool { return cs.Address == c.Address && now.Sub(cs.Closed) < listingLag }) != nil {
			return nil // the test opens a case if the server is an open relay again
		}
		e.queueNotice(Notice{Kind: NoticeListed, Address: c.Address, Case: e.ensureCase(c.Address).Number})
		return errors.Join(e.addListing(c.Address, lists), e.trimCases())
	})
}

// addListing adds a listing as evidence to the open case of an address.
func (e *editor) addListing(a netip.Addr, lists []string) error {
	cs := e.openCaseFor(a)
	cs.Listed, e.result.Case = true, cs.Number
	details := cs.auditDetails()
	details["lists"] = lists
	return errors.Join(e.addNote(cs, Note{Kind: NoteListing, By: SystemActor, Blocklists: lists}), e.audit(SystemActor, "listed", details, ""))
}

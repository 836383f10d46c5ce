// Package sources stores the LDAP source of each domain's recipient list, and the outcome of its last sync.
//
// The recipient list itself is in package learned. While a domain has a source, its list is the union of the addresses
// in the directory and the manual entries. A sync takes two commands, Begin and Finish, and changes the list
// atomically. The package is deterministic; package ldapsync does the I/O.
package sources

import (
	"errors"
	"fmt"
	"iter"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/directory"
	"bsmtpd/filter/learned"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Version is the protocol version that introduced this package.
const Version = 20

var table = kv.Table[Source]{Prefix: sourcePrefix}

// Key identifies the source of an account's domain.
type Key struct {
	Login  mail.Login  `cbor:"1,keyasint"`
	Domain mail.Domain `cbor:"2,keyasint"`
}

func (k Key) at(prefix string) []byte {
	return []byte(prefix + string(k.Login) + "\x00" + string(k.Domain))
}

// Server holds the settings that decide who receives the bind password.
type Server struct {
	URL          string `cbor:"1,keyasint"`           // ldaps://HOST:PORT, or ldap://HOST:PORT for StartTLS; empty if a restore has withheld it
	NoTLS        bool   `cbor:"2,keyasint,omitempty"` // do not use StartTLS
	LoginAddress bool   `cbor:"3,keyasint,omitempty"` // connect to the customer's current IP address instead of HOST
	CA           string `cbor:"4,keyasint,omitempty"` // PEM certificates that replace the system's roots
	Fingerprint  string `cbor:"5,keyasint,omitempty"` // SHA-256 of the only accepted certificate, in hexadecimal
	BindDN       string `cbor:"6,keyasint,omitempty"` // empty for an anonymous search
}

// Settings describes how a directory is searched.
type Settings struct {
	Server     Server                `cbor:"1,keyasint"`
	Password   credentials.Cleartext `cbor:"2,keyasint,omitempty"`
	BaseDN     string                `cbor:"3,keyasint"`
	Filter     string                `cbor:"4,keyasint,omitempty"` // empty for all entries that have one of the attributes
	Attributes []string              `cbor:"5,keyasint,omitempty"` // empty for the usual mail attributes
	Interval   time.Duration         `cbor:"6,keyasint"`
	SetBy      directory.RouteSetter `cbor:"7,keyasint"` // only an operator's server may have an internal address
}

// Problem is the reason that a sync failed. The values are stored, and appear in the API and in metrics.
type Problem string

// The problems.
const (
	Offline     Problem = "offline"     // the customer has no current IP address
	Internal    Problem = "internal"    // the address or port is not allowed
	Unreachable Problem = "unreachable" // no connection, or no complete answer in time
	BadTLS      Problem = "tls"
	BadBind     Problem = "bind"
	BadSearch   Problem = "search"
	Truncated   Problem = "truncated" // the server reached one of its limits
	TooLarge    Problem = "too-large" // the result exceeds one of bsmtpd's limits
	CatchAll    Problem = "catch-all" // the directory has a wildcard address, which a list cannot express
	Empty       Problem = "empty"
	Shrunk      Problem = "shrunk" // many addresses are missing; see Finish
)

// Status is the outcome of a source's syncs.
type Status struct {
	Started   mail.Time `cbor:"1,keyasint,omitempty"` // start of the last sync, which identifies it; 0 after Configure
	Finished  mail.Time `cbor:"2,keyasint,omitempty"` // end of that sync; 0 until it ends
	Succeeded mail.Time `cbor:"3,keyasint,omitempty"` // start of the last successful sync
	Addresses int       `cbor:"4,keyasint,omitempty"` // found by that sync
	Problem   Problem   `cbor:"5,keyasint,omitempty"` // empty if the last finished sync succeeded
	Detail    string    `cbor:"6,keyasint,omitempty"` // explains Problem; empty for Shrunk
	Missing   int       `cbor:"7,keyasint,omitempty"` // with Shrunk: the addresses that the sync would have removed

	Reconfigured bool `cbor:"8,keyasint,omitempty"` // the settings have changed since the last successful sync
}

// SyncTimeout limits the duration of a sync.
const SyncTimeout = 2 * time.Minute

// IsRunning reports whether a sync is in progress. A sync whose node has stopped counts as running until it times out.
func (s Status) IsRunning(now mail.Time) bool {
	return s.Started != 0 && s.Finished == 0 && now < s.Started.Add(SyncTimeout+SyncTimeout/4)
}

// Explanation describes Problem for the domain's owner, or returns "" if there is none.
func (s Status) Explanation() string {
	if s.Problem == Shrunk {
		return fmt.Sprintf("%d of the %d synced addresses are no longer in the directory; if that is correct, accept the smaller list", s.Missing, s.Addresses)
	}
	return s.Detail
}

// Source is the LDAP source of one recipient list.
type Source struct {
	Key      Key      `cbor:"1,keyasint"`
	Settings Settings `cbor:"2,keyasint"`
	Status   Status   `cbor:"3,keyasint"`
}

// Reader reads this package's records. It treats an undecodable record as absent.
type Reader struct{ R kv.Reader }

// Source returns a domain's source, or nil if it has none.
func (r Reader) Source(k Key) (*Source, error) { return table.Get(r.R, k.at(sourcePrefix)) }

// Sources yields the sources of an account, or of all accounts if login is empty.
func (r Reader) Sources(login mail.Login, errp *error) iter.Seq[Source] {
	if login == "" {
		return table.Scan(r.R, kv.Prefix(sourcePrefix), errp)
	}
	return table.Scan(r.R, kv.Prefix(Key{Login: login}.at(sourcePrefix)), errp)
}

// Synced returns the sorted local parts that the last successful sync found.
func (r Reader) Synced(k Key) ([]string, error) { return r.locals(k.at(syncedPrefix)) }

// Manual returns the sorted local parts that are listed whether or not the directory has them.
func (r Reader) Manual(k Key) ([]string, error) { return r.locals(k.at(manualPrefix)) }

// IsStored reports whether storing the sorted local parts that a sync found would change nothing. It also compares
// the recipient list, which can be lost without its source, as when a domain returns and the list exceeds a limit.
func (r Reader) IsStored(k Key, found []string) (bool, error) {
	synced, err1 := r.Synced(k)
	manual, err2 := r.Manual(k)
	listed, err3 := learned.Reader{R: r.R}.ListedRecipients(k.Login, k.Domain)
	return slices.Equal(synced, found) && slices.Equal(listed, union(found, manual)), errors.Join(err1, err2, err3)
}

func (r Reader) locals(key []byte) ([]string, error) {
	v, err := r.R.Get(key)
	if len(v) == 0 {
		return nil, err
	}
	return strings.Split(string(v), "\n"), err
}

func putLocals(tx kv.Tx, key []byte, locals []string) error {
	if len(locals) == 0 {
		return tx.Delete(key)
	}
	return tx.Set(key, []byte(strings.Join(locals, "\n")))
}

// Records returns a domain's records, so that they can be retained while the domain is removed.
func (r Reader) Records(k Key) (records []directory.RetainedRecord, err error) {
	for _, prefix := range []string{sourcePrefix, syncedPrefix, manualPrefix} {
		v, err := r.R.Get(k.at(prefix))
		if err != nil {
			return nil, err
		}
		if v != nil {
			records = append(records, directory.RetainedRecord{Key: k.at(prefix), Value: slices.Clone(v)})
		}
	}
	return records, nil
}

// Delete deletes a domain's records. It leaves the recipient list as it is.
func Delete(tx kv.Tx, k Key) error {
	return errors.Join(tx.Delete(k.at(sourcePrefix)), tx.Delete(k.at(syncedPrefix)), tx.Delete(k.at(manualPrefix)))
}

// union returns the sorted local parts that are in a or b.
func union(a, b []string) []string {
	all := slices.Concat(a, b)
	slices.Sort(all)
	return slices.Compact(all)
}

// without returns the local parts of a that are not in b, which must be sorted.
func without(a, b []string) []string {
	return slices.DeleteFunc(slices.Clone(a), func(local string) bool {
		_, found := slices.BinarySearch(b, local)
		return found
	})
}

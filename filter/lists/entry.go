// Package lists holds the blocklists and allowlists of the provider and its customers. An Entry blocks or allows a
// Pattern: a sender address, a domain, a client IP address or a network. Put changes entries, Reader loads them
// into a List, and Lookup matches a Query against the lists. ReadFile imports entries from common file formats.
package lists

import (
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"bsmtpd/mail"
)

// Limits of the lists.
const (
	MaxBatch           = 500       // entries per command
	MaxAccountEntries  = 5_000     // per account, including its domains
	MaxProviderEntries = 50_000    // every node keeps these in memory
	MaxEntries         = 1_000_000 // in all lists together
	MaxReasonBytes     = 500
	maxPatternBytes    = 1_000 // more than the longest address
)

// Key identifies an entry. There is at most one entry per owner and pattern.
type Key struct {
	Account mail.Login  // empty for a provider entry, which applies to all accounts
	Domain  mail.Domain // recipient domain; empty for all of the account's mail
	Pattern Pattern
}

// Entry blocks or allows the senders or clients that match a pattern.
type Entry struct {
	Account mail.Login  `cbor:"1,keyasint,omitempty"` // as in Key
	Domain  mail.Domain `cbor:"2,keyasint,omitempty"`
	Pattern Pattern     `cbor:"3,keyasint"`
	Allow   bool        `cbor:"4,keyasint,omitempty"` // false blocks
	Final   bool        `cbor:"5,keyasint,omitempty"` // customers' entries cannot override it; provider entries only
	Reason  string      `cbor:"6,keyasint,omitempty"`
	By      string      `cbor:"7,keyasint,omitempty"` // set by Put.Apply
	At      mail.Time   `cbor:"8,keyasint,omitempty"` // set by Put.Apply
	Until   mail.Time   `cbor:"9,keyasint,omitempty"` // expiry time; 0 means never
}

// Key returns the entry's key.
func (e *Entry) Key() Key { return Key{e.Account, e.Domain, e.Pattern} }

// Action returns "block" or "allow".
func (e *Entry) Action() string {
	if e.Allow {
		return "allow"
	}
	return "block"
}

// IsActive reports whether the entry is unexpired at now.
func (e *Entry) IsActive(now mail.Time) bool { return e.Until == 0 || now < e.Until }

// Equivalent reports whether two entries are equal apart from By and At.
func (e *Entry) Equivalent(o *Entry) bool {
	a, b := *e, *o
	a.By, a.At, b.By, b.At = "", 0, "", 0
	return a == b
}

// validate checks only what is needed to store the entry. Pattern syntax is checked by ParsePattern before the
// command is proposed, because replicas running different builds must accept the same commands.
func (e *Entry) validate() error {
	pattern := string(e.Pattern)
	switch {
	case pattern == "" || len(pattern) > maxPatternBytes || strings.ContainsFunc(pattern, unicode.IsControl):
		return fmt.Errorf("%q cannot be blocked or allowed", pattern)
	case strings.ContainsRune(string(e.Account)+string(e.Domain), 0):
		return errors.New("the account or domain has a NUL")
	case e.Account == "" && e.Domain != "":
		return fmt.Errorf("an entry for domain %s needs its account", e.Domain)
	case e.Final && e.Account != "":
		return fmt.Errorf("%s: only the provider's own entries can be final", pattern)
	case len(e.Reason) > MaxReasonBytes:
		return fmt.Errorf("%s: the reason is too long: %d bytes (limit %d)", pattern, len(e.Reason), MaxReasonBytes)
	case !utf8.ValidString(e.Reason) || strings.ContainsFunc(e.Reason, unicode.IsControl):
		return fmt.Errorf("%s: the reason must be one line of UTF-8 text", pattern)
	}
	return nil
}

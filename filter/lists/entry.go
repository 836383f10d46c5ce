// Package lists knows whom an operator or a customer blocks or allows: senders, their domains,
// and the clients that bring mail.
package lists

import (
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"bsmtpd/mail"
)

// Bounds of the lists.
const (
	MaxBatch           = 500       // entries in one command
	MaxAccountEntries  = 5_000     // entries of an account, its domains' included
	MaxProviderEntries = 50_000    // the provider's: every node has them in memory
	MaxEntries         = 1_000_000 // of all together
	MaxReasonBytes     = 500
	maxPatternBytes    = 1_000 // more than the longest address
)

// Key says which entry is meant: there is one about whom for each whose it is.
type Key struct {
	Account mail.Login  // whose it is; empty: the provider's, for everybody's mail
	Domain  mail.Domain // of the account; empty: for all of its mail
	Pattern Pattern
}

// Entry blocks or allows somebody.
type Entry struct {
	Account mail.Login  `cbor:"1,keyasint,omitempty"` // as in Key
	Domain  mail.Domain `cbor:"2,keyasint,omitempty"`
	Pattern Pattern     `cbor:"3,keyasint"`
	Allow   bool        `cbor:"4,keyasint,omitempty"` // else block
	Final   bool        `cbor:"5,keyasint,omitempty"` // the provider's alone: no customer's entry changes it
	Reason  string      `cbor:"6,keyasint,omitempty"`
	By      string      `cbor:"7,keyasint,omitempty"` // set when it is applied
	At      mail.Time   `cbor:"8,keyasint,omitempty"` // likewise
	Until   mail.Time   `cbor:"9,keyasint,omitempty"` // zero: until somebody removes it
}

// Key is the entry's.
func (e *Entry) Key() Key { return Key{e.Account, e.Domain, e.Pattern} }

// Action is what the entry does: "block" or "allow".
func (e *Entry) Action() string {
	if e.Allow {
		return "allow"
	}
	return "block"
}

// IsActive reports whether the entry counts at a moment.
func (e *Entry) IsActive(now mail.Time) bool { return e.Until == 0 || now < e.Until }

// Equivalent reports whether two entries say the same, whoever said it and when.
func (e *Entry) Equivalent(o *Entry) bool {
	a, b := *e, *o
	a.By, a.At, b.By, b.At = "", 0, "", 0
	return a == b
}

// validate is what the rows need. What the words mean is for ParsePattern, before a command is
// proposed: replicas of several builds must take the same.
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
	case !utf8.ValidString(e.Reason) || strings.ContainsFunc(e.Reason, unicode.IsControl): // it may be spoken in a reply
		return fmt.Errorf("%s: the reason must be one line of UTF-8 text", pattern)
	}
	return nil
}

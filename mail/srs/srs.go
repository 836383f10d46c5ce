// Package srs rewrites the senders of mail that is passed on (Sender Rewriting Scheme): the next
// server finds a domain of ours in the envelope, for which we may send, and a notification that
// comes to such an address tells by itself to whom it goes back.
//
//	alice@a.example                                        writes to a customer of b.example
//	SRS0=HASH=TT=a.example=alice@b.example                 is who sends it on from there
//	SRS1=HASH=b.example==HASH=TT=a.example=alice@c.example the next one, and all behind him
//
// The hash proves that an address is one of ours. It has letters and digits alone and is compared
// without case, for there are servers that change the one and refuse the other.
package srs

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/base32"
	"errors"
	"strings"
	"time"

	"bsmtpd/mail"
)

const (
	// MaxLocal is what a local part may have (RFC 5321 section 4.5.3.1.1).
	MaxLocal = 64
	// MaxAddress is what a path may have without its brackets (RFC 5321 section 4.5.3.1.3).
	MaxAddress = 254
	// Life is how long an address leads back. Some servers try for weeks before they give up.
	Life = 35 * 24 * time.Hour

	hashChars = 6  // 30 bits
	nameChars = 16 // 80 bits: no two senders have the same
	stampDays = 1024
	day       = 24 * time.Hour
	byName    = "-" // stands where the domain of a sender does that has only a name here; no domain is like it
)

// Why an address leads to nobody.
var (
	ErrNone    = errors.New("not an SRS address")
	ErrForged  = errors.New("invalid SRS address signature")
	ErrExpired = errors.New("SRS address has expired")
)

// Keys are the secrets of those who pass mail on together. The first one makes addresses, and all
// know them again.
type Keys [][]byte

// Origin is to whom an address leads back.
type Origin struct {
	Address mail.Address
	// Name stands for an address that was too long to be in this one; see Keys.Named. Day is when
	// it was made.
	Name string
	Day  int64
}

// Forward gives the sender of a message of from's that is passed on by domain. fits is false where
// that has no room: then Named has an address, and somebody must remember what it stands for.
func (k Keys) Forward(from mail.Address, domain mail.Domain, now mail.Time) (a mail.Address, fits bool) {
	local, at := mail.UnquoteLocal(from.Local()), string(from.Domain())
	prefix, _ := kindOf(local)
	first, rest, seen := at, "", false
	switch {
	case prefix == "SRS0" && !strings.HasPrefix(at, "["):
		rest, seen = local[len(prefix):], true // another's: it goes back to him as it is
	case prefix == "SRS1": // whoever stands between the first one and us is left out, so it grows no more
		_, first, rest, seen = cutAgain(local)
	}
	if seen {
		text := first + "=" + rest
		return address("SRS1="+k.hash(0, text)+"="+text, domain)
	}
	text := stamp(now) + "=" + at + "=" + local
	return address("SRS0="+k.hash(0, text)+"="+text, domain)
}

// Named gives an address by a name, which Origin.Name is later. It is the same for all messages of
// a sender on one day.
func (k Keys) Named(from mail.Address, domain mail.Domain, now mail.Time) (a mail.Address, name string) {
	name = k.sum(0, "name="+string(from), nameChars)
	text := stamp(now) + "=" + byName + "=" + name
	a, _ = address("SRS0="+k.hash(0, text)+"="+text, domain)
	return a, strings.ToLower(name)
}

func address(local string, domain mail.Domain) (mail.Address, bool) {
	local = mail.QuoteLocal(local)
	a := mail.Address(local + "@" + string(domain))
	return a, len(local) <= MaxLocal && len(a) <= MaxAddress
}

// Is reports whether an address looks like one of a forwarded message, ours or another's.
func Is(a mail.Address) bool {
	_, is := kindOf(mail.UnquoteLocal(a.Local()))
	return is
}

// kindOf reads how a local part begins. Others write + or - where we have =.
func kindOf(local string) (prefix string, is bool) {
	if len(local) < 5 || !strings.ContainsRune("=+-", rune(local[4])) {
		return "", false
	}
	prefix = strings.ToUpper(local[:4])
	if prefix != "SRS0" && prefix != "SRS1" {
		return "", false
	}
	return prefix, true
}

// cutAgain reads what stands behind SRS1: a hash, the first one who has passed the message on, and
// the rest of his address from the mark behind SRS0 on.
func cutAgain(local string) (hash, first, rest string, ok bool) {
	hash, rest, _ = strings.Cut(local[5:], "=")
	first, rest, _ = strings.Cut(rest, "=")
	_, err := mail.ParseDomain(first)
	return hash, first, rest, err == nil && rest != "" && strings.ContainsRune("=+-", rune(rest[0]))
}

// Back tells to whom a notification for an address goes.
func (k Keys) Back(a mail.Address, now mail.Time) (Origin, error) {
	local := mail.UnquoteLocal(a.Local())
	prefix, is := kindOf(local)
	if !is {
		return Origin{}, ErrNone
	}
	if prefix == "SRS1" {
		hash, first, rest, ok := cutAgain(local)
		if !ok || !k.made(hash, first+"="+rest) {
			return Origin{}, ErrForged
		}
		return origin("SRS0"+rest, first)
	}
	hash, text, _ := strings.Cut(local[5:], "=")
	if !k.made(hash, text) {
		return Origin{}, ErrForged
	}
	when, rest, _ := strings.Cut(text, "=")
	domain, user, _ := strings.Cut(rest, "=")
	made, ok := madeOn(when, now)
	switch {
	case !ok:
		return Origin{}, ErrExpired
	case domain == byName:
		return Origin{Name: strings.ToLower(user), Day: made}, nil
	}
	return origin(user, domain)
}

func origin(local, domain string) (Origin, error) {
	a, err := mail.ParseAddress(mail.QuoteLocal(local) + "@" + domain)
	if err != nil {
		return Origin{}, ErrForged // nobody with our keys makes such a one
	}
	return Origin{Address: a}, nil
}

// made reports whether a hash is that of a text, by any of the keys.
func (k Keys) made(hash, text string) bool {
	for i := range k {
		if hmac.Equal([]byte(strings.ToUpper(hash)), []byte(k.hash(i, text))) {
			return true
		}
	}
	return false
}

func (k Keys) hash(i int, text string) string { return k.sum(i, text, hashChars) }

func (k Keys) sum(i int, text string, chars int) string {
	h := hmac.New(sha256.New, k[i])
	h.Write([]byte(strings.ToLower(text)))
	return base32.StdEncoding.EncodeToString(h.Sum(nil))[:chars]
}

const digits = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567"

// stamp is the day, in a circle of almost three years.
func stamp(now mail.Time) string {
	n := Day(now) % stampDays
	return string([]byte{digits[n>>5], digits[n&31]})
}

// Day is the number of a day since 1970.
func Day(t mail.Time) int64 { return t.Std().Unix() / int64(day/time.Second) }

// madeOn is the day of a stamp, as far as it has not expired. One of tomorrow comes from a node
// whose clock is ahead.
func madeOn(stamp string, now mail.Time) (int64, bool) {
	stamp = strings.ToUpper(stamp)
	if len(stamp) != 2 {
		return 0, false
	}
	high, low := strings.IndexByte(digits, stamp[0]), strings.IndexByte(digits, stamp[1])
	if high < 0 || low < 0 {
		return 0, false
	}
	tomorrow := Day(now) + 1
	age := ((tomorrow-int64(high<<5|low))%stampDays + stampDays) % stampDays
	return tomorrow - age, age <= int64(Life/day)+1
}

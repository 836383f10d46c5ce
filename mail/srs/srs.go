// Package srs implements the Sender Rewriting Scheme for forwarded mail. Keys.Forward rewrites the envelope sender
// to an address in a domain for which this server may send. Keys.Reverse recovers the Origin from such an address,
// so that bounces can be routed back.
//
//	alice@a.example                                        sends to a customer of b.example
//	SRS0=HASH=TT=a.example=alice@b.example                 the sender after the first forward
//	SRS1=HASH=b.example==HASH=TT=a.example=alice@c.example the sender after each later forward
//
// The hash authenticates the address. It is alphanumeric and case-insensitive, because some servers reject other
// characters or change the case.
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
	// MaxLocal is the maximum length of a local part (RFC 5321 section 4.5.3.1.1).
	MaxLocal = 64
	// MaxAddress is the maximum length of a path without its angle brackets (RFC 5321 section 4.5.3.1.3).
	MaxAddress = 254
	// MaxAge is how long an SRS address remains valid. Some servers retry for weeks before they bounce.
	MaxAge = 35 * 24 * time.Hour

	hashChars   = 6  // 30 bits
	tokenChars  = 16 // 80 bits, so that senders do not collide
	stampDays   = 1024
	day         = 24 * time.Hour
	tokenDomain = "-" // replaces the sender's domain in a token address; not a valid domain
)

// Errors returned by Keys.Reverse.
var (
	ErrNotSRS  = errors.New("not an SRS address")
	ErrForged  = errors.New("invalid SRS address signature")
	ErrExpired = errors.New("SRS address has expired")
)

// Keys are the secrets shared by the forwarding nodes. The first signs new addresses, and all are used for
// verification.
type Keys [][]byte

// Origin is the previous sender that an SRS address encodes.
type Origin struct {
	Address mail.Address
	// Token is set instead of Address if the sender was too long to embed; see Keys.ForwardToken. Day is the day on
	// which the token address was created.
	Token string
	Day   int64
}

// Forward returns the SRS address in domain for a message whose sender is from. If the result is too long, fits is
// false, and the caller must use ForwardToken and store the original sender.
func (k Keys) Forward(from mail.Address, domain mail.Domain, now mail.Time) (a mail.Address, fits bool) {
	local, fromDomain := mail.UnquoteLocal(from.Local()), string(from.Domain())
	prefix, _ := parsePrefix(local)
	firstHop, rest, rewritten := fromDomain, "", false
	switch {
	case prefix == "SRS0" && !strings.HasPrefix(fromDomain, "["):
		rest, rewritten = local[len(prefix):], true // another forwarder's address, preserved so that bounces return to it
	case prefix == "SRS1": // omit intermediate forwarders, so that the address stops growing
		_, firstHop, rest, rewritten = parseSRS1(local)
	}
	if rewritten {
		payload := firstHop + "=" + rest
		return makeAddress("SRS1="+k.hash(0, payload)+"="+payload, domain)
	}
	payload := encodeTimestamp(now) + "=" + fromDomain + "=" + local
	return makeAddress("SRS0="+k.hash(0, payload)+"="+payload, domain)
}

// ForwardToken returns an SRS address that contains a token instead of the sender. Reverse returns the token as
// Origin.Token. The address is the same for all of a sender's messages on one day.
func (k Keys) ForwardToken(from mail.Address, domain mail.Domain, now mail.Time) (a mail.Address, token string) {
	token = k.sum(0, "name="+string(from), tokenChars)
	payload := encodeTimestamp(now) + "=" + tokenDomain + "=" + token
	a, _ = makeAddress("SRS0="+k.hash(0, payload)+"="+payload, domain)
	return a, strings.ToLower(token)
}

func makeAddress(local string, domain mail.Domain) (mail.Address, bool) {
	local = mail.QuoteLocal(local)
	a := mail.Address(local + "@" + string(domain))
	return a, len(local) <= MaxLocal && len(a) <= MaxAddress
}

// IsAddress reports whether a has the form of an SRS address, regardless of who created it.
func IsAddress(a mail.Address) bool {
	_, isSRS := parsePrefix(mail.UnquoteLocal(a.Local()))
	return isSRS
}

// parsePrefix returns "SRS0" or "SRS1" if local starts with that prefix and a separator. Other implementations use
// + or - instead of =.
func parsePrefix(local string) (prefix string, isSRS bool) {
	if len(local) < 5 || !strings.ContainsRune("=+-", rune(local[4])) {
		return "", false
	}
	prefix = strings.ToUpper(local[:4])
	if prefix != "SRS0" && prefix != "SRS1" {
		return "", false
	}
	return prefix, true
}

// parseSRS1 splits an SRS1 local part into the hash, the first forwarder's domain, and that forwarder's local part
// starting at the separator after "SRS0".
func parseSRS1(local string) (hash, firstHop, rest string, ok bool) {
	hash, rest, _ = strings.Cut(local[5:], "=")
	firstHop, rest, _ = strings.Cut(rest, "=")
	_, err := mail.ParseDomain(firstHop)
	return hash, firstHop, rest, err == nil && rest != "" && strings.ContainsRune("=+-", rune(rest[0]))
}

// Reverse verifies an SRS address and returns the sender to which its bounces should go.
func (k Keys) Reverse(a mail.Address, now mail.Time) (Origin, error) {
	local := mail.UnquoteLocal(a.Local())
	prefix, isSRS := parsePrefix(local)
	if !isSRS {
		return Origin{}, ErrNotSRS
	}
	if prefix == "SRS1" {
		hash, firstHop, rest, ok := parseSRS1(local)
		if !ok || !k.verify(hash, firstHop+"="+rest) {
			return Origin{}, ErrForged
		}
		return parseOrigin("SRS0"+rest, firstHop)
	}
	hash, payload, _ := strings.Cut(local[5:], "=")
	if !k.verify(hash, payload) {
		return Origin{}, ErrForged
	}
	ts, rest, _ := strings.Cut(payload, "=")
	domain, user, _ := strings.Cut(rest, "=")
	created, ok := decodeTimestamp(ts, now)
	switch {
	case !ok:
		return Origin{}, ErrExpired
	case domain == tokenDomain:
		return Origin{Token: strings.ToLower(user), Day: created}, nil
	}
	return parseOrigin(user, domain)
}

func parseOrigin(local, domain string) (Origin, error) {
	a, err := mail.ParseAddress(mail.QuoteLocal(local) + "@" + domain)
	if err != nil {
		return Origin{}, ErrForged // Forward never signs a malformed address
	}
	return Origin{Address: a}, nil
}

// verify reports whether hash is valid for payload under any of the keys.
func (k Keys) verify(hash, payload string) bool {
	for i := range k {
		if hmac.Equal([]byte(strings.ToUpper(hash)), []byte(k.hash(i, payload))) {
			return true
		}
	}
	return false
}

func (k Keys) hash(i int, payload string) string { return k.sum(i, payload, hashChars) }

func (k Keys) sum(i int, payload string, chars int) string {
	h := hmac.New(sha256.New, k[i])
	h.Write([]byte(strings.ToLower(payload)))
	return base32.StdEncoding.EncodeToString(h.Sum(nil))[:chars]
}

const base32Digits = "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567"

// encodeTimestamp encodes the day as two characters, which wrap around after almost three years.
func encodeTimestamp(now mail.Time) string {
	n := Day(now) % stampDays
	return string([]byte{base32Digits[n>>5], base32Digits[n&31]})
}

// Day returns the number of days from 1970 to t.
func Day(t mail.Time) int64 { return t.Std().Unix() / int64(day/time.Second) }

// decodeTimestamp returns the day of a timestamp and whether it is still valid. It accepts tomorrow's date, which
// comes from a node whose clock is ahead.
func decodeTimestamp(stamp string, now mail.Time) (int64, bool) {
	stamp = strings.ToUpper(stamp)
	if len(stamp) != 2 {
		return 0, false
	}
	high, low := strings.IndexByte(base32Digits, stamp[0]), strings.IndexByte(base32Digits, stamp[1])
	if high < 0 || low < 0 {
		return 0, false
	}
	tomorrow := Day(now) + 1
	age := ((tomorrow-int64(high<<5|low))%stampDays + stampDays) % stampDays
	return tomorrow - age, age <= int64(MaxAge/day)+1
}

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
	// MaxAge is how long an address leads back. Some servers try for weeks before they give up.
	MaxAge = 35 * 24 * time.Hour

	hashChars   = 6  // 30 bits
	tokenChars  = 16 // 80 bits: no two senders have the same
	stampDays   = 1024
	day         = 24 * time.Hour
	tokenDomain = "-" // stands where the domain of a sender does that has only a name here; no domain is like it
)

// Why an address leads to nobody.
var (
	ErrNotSRS  = errors.New("not an SRS address")
	ErrForged  = errors.New("invalid SRS address signature")
	ErrExpired = errors.New("SRS address has expired")
)

// Keys are the secrets of those who pass mail on together. The first one makes addresses, and all
// know them again.
type Keys [][]byte

// Origin is to whom an address leads back.
type Origin struct {
	Address mail.Address
	// Token stands for an address that was too long to be in this one; see Keys.Named. Day is when
	// it was made.
	Token string
	Day   int64
}

// Forward gives the sender of a message of from's that is passed on by domain. fits is false where
// that has no room: then Named has an address, and somebody must remember what it stands for.
func (k Keys) Forward(from mail.Address, domain mail.Domain, now mail.Time) (a mail.Address, fits bool) {
	local, fromDomain := mail.UnquoteLocal(from.Local()), string(from.Domain())
	prefix, _ := parsePrefix(local)
	firstHop, rest, rewritten := fromDomain, "", false
	switch {
	case prefix == "SRS0" && !strings.HasPrefix(fromDomain, "["):
		rest, rewritten = local[len(prefix):], true // another's: it goes back to him as it is
	case prefix == "SRS1": // whoever stands between the first one and us is left out, so it grows no more
		_, firstHop, rest, rewritten = parseSRS1(local)
	}
	if rewritten {
		payload := firstHop + "=" + rest
		return makeAddress("SRS1="+k.hash(0, payload)+"="+payload, domain)
	}
	payload := encodeTimestamp(now) + "=" + fromDomain + "=" + local
	return makeAddress("SRS0="+k.hash(0, payload)+"="+payload, domain)
}

// ForwardToken gives an address by a name, which Origin.Name is later. It is the same for all messages of
// a sender on one day.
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

// IsAddress reports whether an address looks like one of a forwarded message, ours or another's.
func IsAddress(a mail.Address) bool {
	_, isSRS := parsePrefix(mail.UnquoteLocal(a.Local()))
	return isSRS
}

// parsePrefix reads how a local part begins. Others write + or - where we have =.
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

// parseSRS1 reads what stands behind SRS1: a hash, the first one who has passed the message on, and
// the rest of his address from the mark behind SRS0 on.
func parseSRS1(local string) (hash, firstHop, rest string, ok bool) {
	hash, rest, _ = strings.Cut(local[5:], "=")
	firstHop, rest, _ = strings.Cut(rest, "=")
	_, err := mail.ParseDomain(firstHop)
	return hash, firstHop, rest, err == nil && rest != "" && strings.ContainsRune("=+-", rune(rest[0]))
}

// Reverse tells to whom a notification for an address goes.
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
		return Origin{}, ErrForged // nobody with our keys makes such a one
	}
	return Origin{Address: a}, nil
}

// verify reports whether a hash is that of a text, by any of the keys.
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

// encodeTimestamp is the day, in a circle of almost three years.
func encodeTimestamp(now mail.Time) string {
	n := Day(now) % stampDays
	return string([]byte{base32Digits[n>>5], base32Digits[n&31]})
}

// Day is the number of a day since 1970.
func Day(t mail.Time) int64 { return t.Std().Unix() / int64(day/time.Second) }

// decodeTimestamp is the day of a stamp, as far as it has not expired. One of tomorrow comes from a node
// whose clock is ahead.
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

package pwhash

import (
	"crypto/md5"
	"crypto/sha256"
	"crypto/sha512"
	"crypto/subtle"
	"errors"
	"hash"
	"strconv"
	"strings"
)

// This file implements the crypt(3) schemes of shadow files. They are weak or needlessly slow, so they are replaced
// with Argon2id at the first successful login.

// cryptAlphabet is the base64 alphabet of crypt(3).
const cryptAlphabet = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"

// appendCrypt appends n characters that encode the low 6·n bits of the 24-bit value abc, least significant first.
func appendCrypt(dst []byte, a, b, c byte, n int) []byte {
	for w := uint(a)<<16 | uint(b)<<8 | uint(c); n > 0; n-- {
		dst, w = append(dst, cryptAlphabet[w&63]), w>>6
	}
	return dst
}

func constantTimeEqual(got []byte, want string) bool {
	return subtle.ConstantTimeCompare(got, []byte(want)) == 1
}

// splitSaltKey parses "SALT$KEY".
func splitSaltKey(rest string, maxSalt, keyChars int) (salt, key string, err error) {
	salt, key, _ = strings.Cut(rest, "$")
	if len(key) != keyChars || strings.Trim(key, cryptAlphabet) != "" {
		return "", "", errors.New("expected a key of " + strconv.Itoa(keyChars) + " characters at the end")
	}
	return salt[:min(len(salt), maxSalt)], key, nil
}

// md5CryptParser returns a parser for FreeBSD's MD5-crypt ($1$) or Apache's ($apr1$), which differ only in the
// prefix.
func md5CryptParser(prefix string) func(string) (verifier, error) {
	return func(rest string) (verifier, error) {
		salt, key, err := splitSaltKey(rest, 8, 22)
		if err != nil {
			return nil, err
		}
		return func(password string) bool { return constantTimeEqual(md5Crypt(prefix, password, salt), key) }, nil
	}
}

func md5Crypt(prefix, password, salt string) []byte {
	sum := func(parts ...string) string {
		s := md5.Sum([]byte(strings.Join(parts, "")))
		return string(s[:])
	}
	first := []string{password, prefix, salt, repeatToLen(sum(password, salt, password), len(password))}
	for n := len(password); n > 0; n >>= 1 {
		if n&1 == 1 {
			first = append(first, "\x00")
		} else {
			first = append(first, password[:1])
		}
	}
	s := sum(first...)
	for i := range 1000 {
		s = cryptRound(i, s, password, salt, sum)
	}
	var out []byte
	for i := range 4 {
		out = appendCrypt(out, s[i], s[i+6], s[i+12], 4)
	}
	return appendCrypt(appendCrypt(out, s[4], s[10], s[5], 4), 0, 0, s[11], 2)
}

// cryptRound computes round i of the main loop that MD5-crypt and SHA-crypt share.
func cryptRound(i int, s, password, salt string, sum func(...string) string) string {
	first, last := s, password
	if i%2 == 1 {
		first, last = password, s
	}
	middle := ""
	if i%3 != 0 {
		middle = salt
	}
	if i%7 != 0 {
		middle += password
	}
	return sum(first, middle, last)
}

// repeatToLen repeats s until it has n bytes.
func repeatToLen(s string, n int) string { return strings.Repeat(s, n/len(s)+1)[:n] }

// shaCrypt holds the parameters of one variant of Ulrich Drepper's "Unix crypt using SHA-256 and SHA-512".
type shaCrypt struct {
	hash     func() hash.Hash
	keyChars int
	encode   func(s string) []byte
}

var (
	sha256Crypt = shaCrypt{sha256.New, 43, func(s string) []byte { return appendCrypt(encodePermuted(s, 2), 0, s[31], s[30], 3) }}
	sha512Crypt = shaCrypt{sha512.New, 86, func(s string) []byte { return appendCrypt(encodePermuted(s, 1), 0, 0, s[63], 2) }}
)

// encodePermuted encodes all complete three-byte groups of the digest s. Each group takes one byte from each third
// of s, in an order that rotates by step from one group to the next.
func encodePermuted(s string, step int) (out []byte) {
	third := len(s) / 3
	for i := range third {
		byteAt := func(j int) byte { return s[i+third*((j+i*step)%3)] }
		out = appendCrypt(out, byteAt(0), byteAt(1), byteAt(2), 4)
	}
	return out
}

const (
	defaultShaRounds = 5000
	minShaRounds     = 1000
)

// shaCryptParser returns a parser for "[rounds=N$]SALT$KEY".
func shaCryptParser(variant shaCrypt) func(string) (verifier, error) {
	return func(rest string) (verifier, error) {
		rounds := defaultShaRounds
		if roundsText, ok := strings.CutPrefix(rest, "rounds="); ok {
			var err error
			roundsText, rest, _ = strings.Cut(roundsText, "$")
			if rounds, err = strconv.Atoi(roundsText); err != nil || rounds < minShaRounds {
				return nil, errors.New("invalid number of rounds")
			}
			if rounds > maxRounds {
				return nil, errTooExpensive
			}
		}
		salt, key, err := splitSaltKey(rest, 16, variant.keyChars)
		if err != nil {
			return nil, err
		}
		return func(password string) bool { return constantTimeEqual(variant.compute(password, salt, rounds), key) }, nil
	}
}

func (c shaCrypt) compute(password, salt string, rounds int) []byte {
	h := c.hash()
	sum := func(parts ...string) string {
		h.Reset()
		for _, p := range parts {
			h.Write([]byte(p))
		}
		return string(h.Sum(nil))
	}
	b := sum(password, salt, password)
	first := []string{password, salt, repeatToLen(b, len(password))}
	for n := len(password); n > 0; n >>= 1 {
		if n&1 == 1 {
			first = append(first, b)
		} else {
			first = append(first, password)
		}
	}
	s := sum(first...)
	p := repeatToLen(sum(strings.Repeat(password, len(password))), len(password))
	salt = repeatToLen(sum(strings.Repeat(salt, 16+int(s[0]))), len(salt))
	for i := range rounds {
		s = cryptRound(i, s, p, salt, sum)
	}
	return c.encode(s)
}

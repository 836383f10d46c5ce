package pwhash

import (
	"crypto/md5"
	"crypto/subtle"
	"errors"
	"hash"
	"strconv"
	"strings"

	"github.com/go-crypt/x/crypt"
	"github.com/go-crypt/x/yescrypt"
)

// This file verifies the crypt(3) schemes of shadow files. They are replaced with Argon2id at the first successful
// login.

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

// md5Crypt is implemented here because the library does not support Apache's prefix.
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
		head, middle, tail := s, "", password
		if i%2 == 1 {
			head, tail = tail, head
		}
		if i%3 != 0 {
			middle = salt
		}
		if i%7 != 0 {
			middle += password
		}
		s = sum(head, middle, tail)
	}
	var out []byte
	for i := range 4 {
		out = appendCrypt(out, s[i], s[i+6], s[i+12], 4)
	}
	return appendCrypt(appendCrypt(out, s[4], s[10], s[5], 4), 0, 0, s[11], 2)
}

// repeatToLen repeats s until it has n bytes.
func repeatToLen(s string, n int) string { return strings.Repeat(s, n/len(s)+1)[:n] }

const (
	defaultShaRounds = 5000
	minShaRounds     = 1000
)

// shaCryptParser returns a parser for "[rounds=N$]SALT$KEY".
func shaCryptParser(newHash func() hash.Hash, keyChars int) func(string) (verifier, error) {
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
		salt, key, err := splitSaltKey(rest, 16, keyChars)
		if err != nil {
			return nil, err
		}
		return func(password string) bool {
			return constantTimeEqual(crypt.KeySHACrypt(newHash, []byte(password), []byte(salt), rounds), key)
		}, nil
	}
}

// Limits on the cost of yescrypt: the base 2 logarithm of its block count, its block size in units of 128 bytes, and
// the memory that both need. Debian's default is 12 and 32, or 16 MiB.
const (
	minYescryptLogBlocks = 10
	maxYescryptBlockSize = 32
	maxYescryptMemory    = maxArgonMemory << 10
)

// parseYescrypt parses "PARAMETERS$SALT$KEY", with the parameters that libxcrypt generates.
func parseYescrypt(rest string) (verifier, error) {
	parameters, rest, _ := strings.Cut(rest, "$")
	_, logBlocks, blockSize, err := yescrypt.DecodeSetting([]byte(parameters))
	if err != nil || logBlocks < minYescryptLogBlocks || blockSize > maxYescryptBlockSize {
		return nil, errors.New("unsupported parameters")
	}
	if 128*blockSize > maxYescryptMemory>>logBlocks {
		return nil, errTooExpensive
	}
	encodedSalt, key, err := splitSaltKey(rest, len(rest), 43)
	if err != nil {
		return nil, err
	}
	salt := yescrypt.Decode64([]byte(encodedSalt))
	if salt == nil {
		return nil, errors.New("invalid salt")
	}
	return func(password string) bool {
		got, err := yescrypt.Key([]byte(password), salt, 1<<logBlocks, blockSize, 1, 32)
		return err == nil && constantTimeEqual(yescrypt.Encode64(got), key)
	}, nil
}

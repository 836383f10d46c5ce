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

// The forms of crypt(3) in shadow files. They are weak, or slow to no purpose, and give way to
// argon2id at the first good login.

// inCrypt is the alphabet in which crypt(3) writes six bits.
const inCrypt = "./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz"

// appendCrypt writes the lowest 6·n bits of 24, the lowest first.
func appendCrypt(to []byte, a, b, c byte, n int) []byte {
	for w := uint(a)<<16 | uint(b)<<8 | uint(c); n > 0; n-- {
		to, w = append(to, inCrypt[w&63]), w>>6
	}
	return to
}

func same(got []byte, want string) bool { return subtle.ConstantTimeCompare(got, []byte(want)) == 1 }

// whole reads "SALT$KEY".
func whole(rest string, maxSalt, keyChars int) (salt, key string, err error) {
	salt, key, _ = strings.Cut(rest, "$")
	if len(key) != keyChars || strings.Trim(key, inCrypt) != "" {
		return "", "", errors.New("expected a key of " + strconv.Itoa(keyChars) + " characters at the end")
	}
	return salt[:min(len(salt), maxSalt)], key, nil
}

// readMD5Crypt is for FreeBSD's form ($1$), and Apache's, which differs in the name alone.
func readMD5Crypt(begins string) func(string) (checker, error) {
	return func(rest string) (checker, error) {
		salt, key, err := whole(rest, 8, 22)
		if err != nil {
			return nil, err
		}
		return func(password string) bool { return same(md5Crypt(begins, password, salt), key) }, nil
	}
}

func md5Crypt(begins, password, salt string) []byte {
	sum := func(parts ...string) string {
		s := md5.Sum([]byte(strings.Join(parts, "")))
		return string(s[:])
	}
	first := []string{password, begins, salt, stretch(sum(password, salt, password), len(password))}
	for n := len(password); n > 0; n >>= 1 {
		if n&1 == 1 {
			first = append(first, "\x00")
		} else {
			first = append(first, password[:1])
		}
	}
	s := sum(first...)
	for i := range 1000 {
		s = turn(i, s, password, salt, sum)
	}
	var out []byte
	for i := range 4 {
		out = appendCrypt(out, s[i], s[i+6], s[i+12], 4)
	}
	return appendCrypt(appendCrypt(out, s[4], s[10], s[5], 4), 0, 0, s[11], 2)
}

// turn is one of the many rounds that all these forms do.
func turn(i int, s, password, salt string, sum func(...string) string) string {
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

// stretch repeats s until it has n bytes.
func stretch(s string, n int) string { return strings.Repeat(s, n/len(s)+1)[:n] }

// shaCrypt is what the two forms of Ulrich Drepper's "Unix crypt using SHA-256 and SHA-512" differ in.
type shaCrypt struct {
	hash     func() hash.Hash
	keyChars int
	write    func(s string) []byte
}

var (
	sha256Crypt = shaCrypt{sha256.New, 43, func(s string) []byte { return appendCrypt(mixed(s, 2), 0, s[31], s[30], 3) }}
	sha512Crypt = shaCrypt{sha512.New, 86, func(s string) []byte { return appendCrypt(mixed(s, 1), 0, 0, s[63], 2) }}
)

// mixed writes all whole groups of three: a byte of each third, which take turns to be the first.
func mixed(s string, step int) (out []byte) {
	third := len(s) / 3
	for i := range third {
		at := func(j int) byte { return s[i+third*((j+i*step)%3)] }
		out = appendCrypt(out, at(0), at(1), at(2), 4)
	}
	return out
}

const (
	shaRounds    = 5000
	minShaRounds = 1000
)

// readShaCrypt reads "[rounds=N$]SALT$KEY".
func readShaCrypt(kind shaCrypt) func(string) (checker, error) {
	return func(rest string) (checker, error) {
		rounds := shaRounds
		if said, ok := strings.CutPrefix(rest, "rounds="); ok {
			var err error
			said, rest, _ = strings.Cut(said, "$")
			if rounds, err = strconv.Atoi(said); err != nil || rounds < minShaRounds {
				return nil, errors.New("invalid number of rounds")
			}
			if rounds > maxRounds {
				return nil, errDear
			}
		}
		salt, key, err := whole(rest, 16, kind.keyChars)
		if err != nil {
			return nil, err
		}
		return func(password string) bool { return same(kind.of(password, salt, rounds), key) }, nil
	}
}

func (kind shaCrypt) of(password, salt string, rounds int) []byte {
	h := kind.hash()
	sum := func(parts ...string) string {
		h.Reset()
		for _, p := range parts {
			h.Write([]byte(p))
		}
		return string(h.Sum(nil))
	}
	b := sum(password, salt, password)
	first := []string{password, salt, stretch(b, len(password))}
	for n := len(password); n > 0; n >>= 1 {
		if n&1 == 1 {
			first = append(first, b)
		} else {
			first = append(first, password)
		}
	}
	s := sum(first...)
	p := stretch(sum(strings.Repeat(password, len(password))), len(password))
	salt = stretch(sum(strings.Repeat(salt, 16+int(s[0]))), len(salt))
	for i := range rounds {
		s = turn(i, s, p, salt, sum)
	}
	return kind.write(s)
}

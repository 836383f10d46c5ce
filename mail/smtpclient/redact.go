package smtpclient

import (
	"bytes"
	"slices"
)

// Limits on what a redactor recognizes.
const (
	// loginFragmentBytes is the length of the shortest part of a secret that is removed from replies to AUTH. A
	// server may truncate the command that it quotes.
	loginFragmentBytes = 8
	// minLaterSecretBytes is the length of the shortest secret that is removed from later replies. A shorter one
	// occurs by chance, in words that decide whether mail bounces.
	minLaterSecretBytes = 6
)

// redactor removes a password and its encodings from the replies of a server that echoes them, before they reach a
// trace, a log or a queue record. The zero redactor changes nothing.
type redactor struct {
	secrets  [][]byte // in lower case
	loggedIn bool
}

func newRedactor(secrets ...string) (r redactor) {
	for _, s := range secrets {
		r.secrets = append(r.secrets, lowerASCII([]byte(s)))
	}
	return r
}

// apply returns a reply line without the secrets. It keeps the reply code and the line ending.
func (r *redactor) apply(line []byte) []byte {
	if len(r.secrets) == 0 {
		return line
	}
	start := 0
	if _, _, _, ok := cutReplyLine(line); ok {
		start = len("250 ")
	}
	text, hidden := lowerASCII(line), make([]bool, len(line))
	for _, secret := range r.secrets {
		n := len(secret)
		if !r.loggedIn {
			n = min(n, loginFragmentBytes)
		} else if n < minLaterSecretBytes {
			continue
		}
		for i := start; i+n <= len(text); i++ {
			if bytes.Contains(secret, text[i:i+n]) {
				for k := range n {
					hidden[i+k] = true
				}
			}
		}
	}
	var out []byte
	for i, b := range line {
		if !hidden[i] {
			out = append(out, b)
		} else if i == 0 || !hidden[i-1] {
			out = append(out, "[redacted]"...)
		}
	}
	return out
}

// lowerASCII returns a copy of b with ASCII letters in lower case. Unlike bytes.ToLower, it keeps the length.
func lowerASCII(b []byte) []byte {
	b = slices.Clone(b)
	for i, c := range b {
		if 'A' <= c && c <= 'Z' {
			b[i] += 'a' - 'A'
		}
	}
	return b
}

package idn

import (
	"strings"

	"golang.org/x/net/publicsuffix"
)

// IsTLD reports whether a single label is a top-level domain in the Public Suffix List that is built into the program.
func IsTLD(label string) bool {
	_, icann := publicsuffix.PublicSuffix(strings.ToLower(ToASCII(label)))
	return icann
}

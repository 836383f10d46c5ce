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

// IsPublicSuffix reports whether unrelated parties register names directly below a domain, as with com and co.uk.
func IsPublicSuffix(name string) bool {
	suffix, icann := publicsuffix.PublicSuffix(name)
	return icann && suffix == name
}

package probe

import (
	"fmt"
	"net/netip"
)

// This file interprets the return codes of domain lists. It performs no I/O.

// Values of DomainListConfig.Type.
const (
	typeDBL     = "dbl"
	typeSURBL   = "surbl"
	typeURIBL   = "uribl"
	typeGeneric = "generic"
)

// Every domain list must contain the first of these names and not the second (RFC 5782 section 5).
const (
	listedTestName   = "test"
	unlistedTestName = "invalid"
)

// ownTestNames holds the test entry that each well-known list documents.
var ownTestNames = map[string]string{typeDBL: "dbltest.com", typeSURBL: "test.surbl.org", typeURIBL: "test.uribl.com"}

// listing is the meaning of a return code. The zero value means that the domain is not listed.
type listing struct {
	category  string
	share     float64 // fraction of the list's score
	linksOnly bool    // the site is abused by others, so its own mail is legitimate
}

// dblCodes holds the meaning of Spamhaus DBL's answers 127.0.1.x.
var dblCodes = map[byte]listing{
	2: {"spam", 1, false}, 4: {"phishing", 1, false}, 5: {"malware", 1, false}, 6: {"botnet", 1, false},
	102: {"abused site", 0.3, true}, 103: {"abused redirector", 0.1, true},
	104: {"abused site", 0.5, true}, 105: {"abused site", 0.5, true}, 106: {"abused site", 0.5, true},
}

// listBits holds the meaning of the bits in the last octet of an answer, the strongest first. SURBL's bits for
// disposable addresses (4) and click trackers (32) do not indicate spam.
var listBits = map[string][]struct {
	bit byte
	listing
}{
	typeSURBL: {{8, listing{"phishing", 1, false}}, {16, listing{"malware", 1, false}}, {64, listing{"spam", 1, false}}, {128, listing{"abused site", 0.3, true}}},
	typeURIBL: {{2, listing{"spam", 1, false}}, {8, listing{"suspect", 0.3, false}}, {4, listing{"bulk mail", 0.1, true}}},
}

// refusedError explains an answer with which SURBL or URIBL refuses a query.
func refusedError(answer netip.Addr) error {
	return fmt.Errorf("the list returned %s, which means it blocks your DNS resolver or you are over its quota; "+
		"set your own resolver in filter.lookups.resolver, or check the list's terms of use", answer)
}

// decodeListing interprets an answer that parseResponse has accepted. Only the bits in mask count, unless it is 0. An
// error means that the list did not answer the query.
func decodeListing(listType string, answer netip.Addr, mask byte) (listing, error) {
	octets := answer.As4()
	code, bits := octets[3], listBits[listType]
	switch {
	case listType == typeDBL && code == 255:
		return listing{}, fmt.Errorf("the list returned %s, which means that it rejects the query", answer)
	case bits != nil && code&1 != 0:
		return listing{}, refusedError(answer)
	case mask != 0 && code&mask == 0:
		return listing{}, nil
	case listType == typeGeneric:
		return listing{share: 1}, nil
	case listType == typeDBL && octets[2] == 1:
		return dblCodes[code], nil
	}
	for _, b := range bits {
		if code&b.bit != 0 && (mask == 0 || mask&b.bit != 0) {
			return b.listing, nil
		}
	}
	return listing{}, nil
}

package lists

import (
	"iter"
	"strings"

	"bsmtpd/mail"
)

// maxLabels limits how many parent domains of a sender are looked up.
const maxLabels = 20

// senderVariants returns the lower-case addresses under which a sender may be listed. The first is the original
// address, with BATV and SRS encodings removed. For an SRS sender, the second is the forwarder's address as
// received.
func senderVariants(a mail.Address) []mail.Address {
	a = mail.Address(strings.ToLower(string(a)))
	local, domain := StripBATV(a.Local()), string(a.Domain())
	inner, innerDomain, ok := decodeSRS(local)
	if !ok {
		return []mail.Address{mail.Address(local + "@" + domain)}
	}
	for ok { // terminates, because each inner address is shorter
		local, domain = StripBATV(inner), innerDomain
		inner, innerDomain, ok = decodeSRS(local)
	}
	return []mail.Address{mail.Address(local + "@" + domain), a}
}

// StripBATV removes bounce address tags from a lower-case local part. It handles prvs=TAG=anna
// (draft-levine-smtp-batv-01, section 5) and vendor variants.
func StripBATV(local string) string {
	for {
		inner := local
		for _, form := range []struct{ prefix, sep string }{{"prvs=", "="}, {"msprvs1=", "="}, {"btv1==", "=="}} {
			if rest, ok := strings.CutPrefix(inner, form.prefix); ok {
				if tag, after, ok := strings.Cut(rest, form.sep); ok && tag != "" && after != "" {
					inner = after
				}
			}
		}
		if inner == local {
			return local
		}
		local = inner // tags may be nested
	}
}

// decodeSRS extracts the original sender from a lower-cased SRS local part: SRS0=HASH=TIME=example.net=anna or,
// after a second forward, SRS1=HASH=FIRST==HASH=TIME=example.net=anna. The first separator may also be + or -.
func decodeSRS(local string) (inner, domain string, ok bool) {
	if len(local) < 5 || !strings.HasPrefix(local, "srs") || !strings.ContainsAny(local[4:5], "=+-") {
		return "", "", false
	}
	rest := local[5:]
	switch local[3] {
	case '0':
	case '1':
		parts := strings.SplitN(rest, "=", 3) // hash, first forwarder, and the rest of its SRS0 local part
		if len(parts) < 3 || len(parts[2]) < 2 {
			return "", "", false
		}
		rest = parts[2][1:]
	default:
		return "", "", false
	}
	parts := strings.SplitN(rest, "=", 4)
	if len(parts) < 4 || parts[3] == "" {
		return "", "", false
	}
	d, err := mail.ParseDomain(parts[2])
	return parts[3], string(d), err == nil
}

// candidatePatterns iterates over the patterns that match a lower-case address, with their ranks: the address, its
// domain and the parent domains.
func candidatePatterns(a mail.Address) iter.Seq2[Pattern, rank] {
	return func(yield func(Pattern, rank) bool) {
		if a.Local() != "" && !yield(Pattern(a), rankSender) {
			return
		}
		for d, n := string(a.Domain()), maxLabels; d != "" && n > 0; n-- {
			if !yield(Pattern(d), rankDomain+rank(len(d))) {
				return
			}
			_, d, _ = strings.Cut(d, ".")
		}
	}
}

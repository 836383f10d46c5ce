package lists

import (
	"iter"
	"strings"

	"bsmtpd/mail"
)

// maxLabels bounds the parents of a domain that are looked for.
const maxLabels = 20

// senderVariants are the addresses that a sender may be listed by, in lower case: the one behind the
// tags of BATV and SRS, and after SRS also the forwarder's, as it came.
func senderVariants(a mail.Address) []mail.Address {
	a = mail.Address(strings.ToLower(string(a)))
	local, domain := stripBATV(a.Local()), string(a.Domain())
	inner, innerDomain, ok := decodeSRS(local)
	if !ok {
		return []mail.Address{mail.Address(local + "@" + domain)}
	}
	for ok { // each is shorter than the one around it
		local, domain = stripBATV(inner), innerDomain
		inner, innerDomain, ok = decodeSRS(local)
	}
	return []mail.Address{mail.Address(local + "@" + domain), a}
}

// stripBATV is a local part, in lower case, without the tag by which its owner knows his own
// notifications again: prvs=TAG=anna (draft-levine-smtp-batv-01, section 5), and what others
// have made of that.
func stripBATV(local string) string {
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
		local = inner // tags may stand before tags
	}
}

// decodeSRS reads what a forwarder has made of a sender's address by the sender rewriting
// scheme: SRS0=HASH=TIME=example.net=anna, or by a second one SRS1=HASH=FIRST==HASH=TIME=example.net=anna.
// The sign behind SRS0 may be another.
func decodeSRS(local string) (inner, domain string, ok bool) {
	if len(local) < 5 || !strings.HasPrefix(local, "srs") || !strings.ContainsAny(local[4:5], "=+-") {
		return "", "", false
	}
	rest := local[5:]
	switch local[3] {
	case '0':
	case '1':
		parts := strings.SplitN(rest, "=", 3) // hash, first forwarder, and what stood behind its SRS0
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

// candidatePatterns gives what an address in lower case may be listed as, and how near that is to it: the
// address itself, its domain, and the domains above.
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

// Package sender scores what is known about the sender of a message: authentication results, the client's DNS names,
// the sender's domain and its reputation. It performs no I/O. Package filter collects the Facts, and Score turns them
// into findings. The tables in signals.go list every signal with its points.
package sender

import (
	"math"
	"net/netip"
	"slices"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/msgauth"
)

// Stage is the name of the filter stage in the findings of this package.
const Stage = policy.SenderStage

// Facts describes the sender of a message for one recipient. The zero value of each field means unknown, and scores
// nothing.
type Facts struct {
	Auth msgauth.Report

	// Author is the address in From, or empty unless there is exactly one.
	Author mail.Address
	// Authenticated is set if SPF or DKIM passed for a domain aligned with Author, here or at a trusted ARC sealer.
	Authenticated bool
	// Forwarded is set if the message appears to come through a forwarder or a mailing list, which break SPF and DKIM.
	// The signs can be forged, so they only cancel the points for failed authentication.
	Forwarded bool

	// Client is the address of an external SMTP client. It is invalid for a trusted or unknown client, and for a
	// customer's submission.
	Client     netip.Addr
	Helo       string
	HeloForged bool // Helo is the name of this server or of the recipient's domain, but not of the client
	Reverse    Reverse

	EnvelopeDomain, AuthorDomain Domain

	Lookalike     Lookalike
	Reputation    float64 // from -1 (sends only wanted mail) to 1 (sends only spam)
	Correspondent bool    // the recipient's account has written to Author
}

// Score returns a finding for each signal that applies, in the order of the tables.
func Score(f *Facts) []policy.Finding {
	findings := evaluate(make([]policy.Finding, 0, len(credits)+1), credits, f)
	firstFault := len(findings)
	findings = evaluate(findings, faults, f)
	limitSum(findings[firstFault:], maxFaultPoints)
	return evaluate(findings, identities, f)
}

// evaluate appends a finding for each of the signals that applies, with its points rounded to tenths.
func evaluate(findings []policy.Finding, signals []signal, f *Facts) []policy.Finding {
	for _, s := range signals {
		weight, detail := s.test(f)
		if weight == 0 {
			continue
		}
		points := math.Round(s.points*weight*10) / 10
		if points == 0 {
			continue
		}
		note := s.name
		if detail != "" {
			note += ": " + detail
		}
		findings = append(findings, policy.Finding{Stage: Stage, Score: points, Note: note})
	}
	return findings
}

// limitSum reduces the points of the findings in proportion if their sum exceeds limit. It rounds them down to tenths.
func limitSum(findings []policy.Finding, limit float64) {
	tenths, limitTenths := 0.0, math.Round(limit*10) // whole numbers, so that the sum is exact
	for _, f := range findings {
		tenths += math.Round(f.Score * 10)
	}
	if tenths > limitTenths {
		for i := range findings {
			findings[i].Score = math.Floor(math.Round(findings[i].Score*10)*limitTenths/tenths) / 10
		}
	}
}

// Names returns the names of all signals.
func Names() (names []string) {
	for _, s := range slices.Concat(credits, faults, identities) {
		names = append(names, s.name)
	}
	return names
}

// author returns the DMARC result for the author's domain, or the zero value unless there is exactly one author.
func (f *Facts) author() msgauth.Author {
	if f.Author == "" || len(f.Auth.DMARC.Authors) != 1 {
		return msgauth.Author{}
	}
	return f.Auth.DMARC.Authors[0]
}

// earnsCredit reports whether passed authentication lowers the score. A look-alike domain passes as easily as any.
func (f *Facts) earnsCredit() bool { return f.Lookalike.Likeness < Similar }

// mayBeAuthentic reports whether the author is authenticated, or might have been but for a DNS failure.
func (f *Facts) mayBeAuthentic() bool { return f.Authenticated || f.author().Inconclusive }

// mayPassSPF reports whether SPF passed, or might have but for a DNS failure.
func (f *Facts) mayPassSPF() bool {
	return f.Auth.SPF.Result == msgauth.Pass || f.Auth.SPF.Result == msgauth.TempError
}

// hasReverse reports whether the client's reverse DNS has a status. A private address has none.
func (f *Facts) hasReverse(status ReverseStatus) bool {
	return f.Client.IsValid() && !f.Client.IsPrivate() && !f.Client.IsLinkLocalUnicast() && f.Reverse.Status == status
}

// failuresCount reports whether failed authentication raises the score. Signs of forwarding excuse it, unless the client
// has no PTR record: the large mailbox providers reject such a client, so it is unlikely to be a real forwarder.
func (f *Facts) failuresCount() bool {
	return f.Client.IsValid() && !f.mayBeAuthentic() && (!f.Forwarded || f.hasReverse(ReverseMissing))
}

// signer returns the domain of the first DKIM signature with the given result, or "".
func (f *Facts) signer(result msgauth.Result) mail.Domain {
	for _, s := range f.Auth.DKIM {
		if s.Result == result {
			return s.Domain
		}
	}
	return ""
}

// worstDomain returns the sender domain with the most serious defect. An authenticated author's message is judged
// by its envelope alone, and mildly: web servers often send with a local host name there.
func (f *Facts) worstDomain() (d Domain, weight float64) {
	if f.mayBeAuthentic() {
		return f.EnvelopeDomain, 0.4
	}
	if f.AuthorDomain.Status > f.EnvelopeDomain.Status {
		return f.AuthorDomain, 1
	}
	return f.EnvelopeDomain, 1
}

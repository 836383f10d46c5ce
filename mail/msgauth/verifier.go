// Package msgauth authenticates messages with SPF, DKIM, DMARC and ARC. A Verifier checks a Message and returns a
// Report, which includes an Authentication-Results header. A Sealer adds an ARC set to forwarded mail.
//
// The package never rejects mail. DNS timeouts and failures yield TempError, which says nothing about the message.
// The number of DNS queries is bounded. SPF has the limits of RFC 7208. A message needs one key for each of at most
// maxSignatures signatures and maxARCSets sets, and a tree walk for each author domain and each identity within its
// organizational domain.
package msgauth

import (
	"context"
	"io"
	"sync"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"
)

// Limits on how much of a message is examined.
const (
	maxHeaderBytes         = 1 << 20 // the rest of a longer header is not read, and nothing can pass
	maxSignatures          = 5       // DKIM signatures verified; see Header.selectSignatures
	maxSignatureCandidates = 100     // topmost DKIM signatures from which those are selected
	maxARCSets             = 50      // RFC 8617 section 5.2
	maxAuthors             = 5       // domains in From
)

// Result is the result of an authentication method, as named in RFC 8601 section 2.7.
type Result string

// The results.
const (
	None      Result = "none"      // there is nothing to check
	Pass      Result = "pass"      // the check succeeded
	Fail      Result = "fail"      // the check failed
	SoftFail  Result = "softfail"  // SPF: probably not authorized
	Neutral   Result = "neutral"   // SPF: the domain makes no assertion
	Policy    Result = "policy"    // DKIM: possibly valid, but too weak to accept
	TempError Result = "temperror" // temporary DNS or read failure
	PermError Result = "permerror" // invalid record or signature
)

// Settings configures a Verifier.
type Settings struct {
	AuthservID     string        // this server's name at the start of Authentication-Results
	TrustedSealers []mail.Domain // domains whose ARC results are trusted
	Timeout        time.Duration // for each group of DNS lookups (SPF, keys, seals, DMARC); 0 means 15s
}

const defaultTimeout = 15 * time.Second

// Verifier authenticates messages and caches the DNS answers. It is safe for concurrent use.
type Verifier struct {
	settings      Settings
	dns           *dnsCache
	headerBuffers sync.Pool // of *[headerBufferSize]byte
	bodyBuffers   sync.Pool // of *bodyBuffers
}

// New returns a Verifier that uses dns for its lookups.
func New(dns host.DNS, settings Settings) *Verifier {
	if settings.Timeout <= 0 {
		settings.Timeout = defaultTimeout
	}
	return &Verifier{settings: settings, dns: newDNSCache(dns)}
}

// Message is the input to Verifier.Verify.
type Message struct {
	// Open returns a reader at the start of the message. It is called once, or not at all if Header is set and the
	// message is unsigned.
	Open func() io.Reader
	// PrependedHeaders is the number of header fields that this server has prepended, including its Received
	// header. No signature covers them.
	PrependedHeaders int
	// Header is the result of ReadHeader(Open(), PrependedHeaders). If it is nil, Verify reads the header.
	Header *Header
	SPF    SPF // result of Verifier.CheckSPF
	// OwnedDomains are the author domains that the submitter has proven by logging in. Each counts as an
	// SPF pass for exactly that domain.
	OwnedDomains []mail.Domain
	// Arrived is the time at which a signature must not have expired (RFC 6376 section 3.5). Zero means now.
	Arrived time.Time
}

// Report holds the authentication results of a message.
type Report struct {
	SPF    SPF
	DKIM   []Signature // in header order, or a selection if there are too many
	ARC    ARC
	DMARC  DMARC
	Header string // the complete, folded Authentication-Results header, including the final CRLF
}

// Verify checks DKIM, ARC and DMARC. It takes the SPF result, obtained at MAIL, from m. If the message cannot be
// read completely, its signatures get TempError.
func (v *Verifier) Verify(ctx context.Context, m Message) Report {
	h := m.Header
	var body io.Reader
	if h == nil {
		buf, ok := v.headerBuffers.Get().(*[headerBufferSize]byte)
		if !ok {
			buf = new([headerBufferSize]byte)
		}
		defer v.headerBuffers.Put(buf) // safe, because the Report does not point into buf
		h, body = readHeader(m.Open(), m.PrependedHeaders, buf[:0])
	}
	report := Report{SPF: m.SPF, ARC: ARC{Result: None}}
	dkim, arc := h.signatureFields()
	if len(dkim) > 0 || arc.isPresent() {
		if body == nil && !h.truncated {
			body = h.bodyReader(m.Open())
		}
		if m.Arrived.IsZero() {
			m.Arrived = time.Now()
		}
		report.DKIM, report.ARC = v.verifySignatures(ctx, h, body, dkim, arc, m.Arrived)
	}
	report.DMARC = v.checkDMARC(ctx, h, report.SPF, report.DKIM, report.ARC, m.OwnedDomains)
	report.Header = v.resultsHeader(&report)
	return report
}

// Package msgauth finds out who has really sent a message: by SPF, DKIM, DMARC and ARC, which
// it also puts into words as an Authentication-Results field.
//
// Nothing here refuses mail. DNS that hangs, lies or loops ends in TempError, which says
// nothing about the message. The number of questions has bounds: those of RFC 7208 for SPF,
// and for a message a key for each of maxSignatures and maxARCSets, and the walks up from each
// author's domain and from those below his organisation.
package msgauth

import (
	"context"
	"io"
	"sync"
	"time"

	"bsmtpd/host"
	"bsmtpd/mail"
)

// Limits of what is looked at in a message.
const (
	maxHeaderBytes         = 1 << 20 // what stands behind is not seen, and nothing can pass
	maxSignatures          = 5       // of DKIM; see Header.choose
	maxSignatureCandidates = 100     // of which these are chosen, the topmost ones
	maxARCSets             = 50      // of ARC (RFC 8617 section 5.2)
	maxAuthors             = 5       // domains in From
)

// Result is what a check has found, in the words of RFC 8601 section 2.7.
type Result string

// The results.
const (
	None      Result = "none"      // there is nothing to check
	Pass      Result = "pass"      //
	Fail      Result = "fail"      //
	SoftFail  Result = "softfail"  // SPF: probably not
	Neutral   Result = "neutral"   // SPF: the domain does not say; DKIM: a signature that cannot be read
	Policy    Result = "policy"    // DKIM: it may be right, but is too weak to count
	TempError Result = "temperror" // DNS gives no answer now
	PermError Result = "permerror" // a record is wrong
)

// Settings of an Asker.
type Settings struct {
	AuthservID     string        // our authserv-id, which stands first in Authentication-Results
	TrustedSealers []mail.Domain // whose ARC chains count
	Timeout        time.Duration // for questions that are asked at once: keys, seals, the author's wishes; zero: 15 s
}

const defaultTimeout = 15 * time.Second

// Verifier looks things up and remembers answers. Any number of goroutines may use it.
type Verifier struct {
	settings      Settings
	dns           *dnsCache
	headerBuffers sync.Pool // of *[headerBufferSize]byte
}

// New makes an Asker.
func New(dns host.DNS, settings Settings) *Verifier {
	if settings.Timeout <= 0 {
		settings.Timeout = defaultTimeout
	}
	return &Verifier{settings: settings, dns: newDNSCache(dns)}
}

// Message is what is asked about.
type Message struct {
	// Open begins to read the message anew. It is called once, or not at all if there is a
	// Header and nothing is signed.
	Open func() io.Reader
	// PrependedHeaders is how many header fields this server has put in front, its Received field among
	// them. No signature covers them.
	PrependedHeaders int
	// Header is what ReadHeader(Open(), Ours) gave; nil: it is read here.
	Header *Header
	SPF    SPF // from Asker.Sender
	// OwnedDomains are the author domains that the submitter has proven by logging in. Each counts as an
	// SPF pass for exactly that domain.
	OwnedDomains []mail.Domain
}

// Report is what is known of a message.
type Report struct {
	SPF    SPF
	DKIM   []Signature // from the top, or those that were chosen of too many
	ARC    ARC
	DMARC  DMARC
	Header string // the whole field Authentication-Results, folded, with its last CRLF
}

// Verify looks at all but SPF, which was asked when the sender was named. If the message
// cannot be read to its end, the signatures have TempError.
func (v *Verifier) Verify(ctx context.Context, m Message) Report {
	h := m.Header
	var body io.Reader
	if h == nil {
		buf, ok := v.headerBuffers.Get().(*[headerBufferSize]byte)
		if !ok {
			buf = new([headerBufferSize]byte)
		}
		defer v.headerBuffers.Put(buf) // all that a Proof says is a copy
		h, body = readHeader(m.Open(), m.PrependedHeaders, buf[:0])
	}
	report := Report{SPF: m.SPF, ARC: ARC{Result: None}}
	dkim, arc := h.signatureFields()
	if len(dkim) > 0 || arc.isPresent() {
		if body == nil && !h.truncated {
			body = h.bodyReader(m.Open())
		}
		report.DKIM, report.ARC = v.verifySignatures(ctx, h, body, dkim, arc)
	}
	report.DMARC = v.checkDMARC(ctx, h, report.SPF, report.DKIM, report.ARC, m.OwnedDomains)
	report.Header = v.resultsHeader(&report)
	return report
}

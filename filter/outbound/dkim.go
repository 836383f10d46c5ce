package outbound

import (
	"context"
	"crypto"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/emersion/go-msgauth/dkim"

	"bsmtpd/account/dnsrecords"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
	"bsmtpd/mail/sevenbit"
)

// SignConfig is how customers' mail is signed (DKIM).
type SignConfig struct {
	Domain mail.Domain `key:"domain" default:"" reload:"yes" doc:"Fallback signing domain, owned by the provider. It signs mail whose From domain has no DKIM key, so that receivers can identify the provider. It does not sign mail whose From address is in the same organizational domain, unless the customer owns that address. Create its key with \"bsmtpd dkim add DOMAIN\". Empty: no fallback signature."`
}

func (c SignConfig) check() error {
	if d, err := mail.ParseDomain(string(c.Domain)); c.Domain != "" && (err != nil || d != c.Domain) {
		return fmt.Errorf("sign.domain: %q is not a lowercase domain name", c.Domain)
	}
	return nil
}

// oversignedHeaders are signed, and named twice: so nobody adds another one in front, which some programs
// would show instead (RFC 6376 section 8.15). Received is never signed, for each server adds one.
var oversignedHeaders = []string{"From", "To", "Subject", "Date"}

// optionalHeaders are signed if they are there. Mailing lists add some of them.
var optionalHeaders = []string{"Sender", "Reply-To", "Cc", "Message-ID", "In-Reply-To", "References", "MIME-Version", "Content-Type",
	"Content-Transfer-Encoding", "Content-Disposition", "List-Id", "List-Unsubscribe", "List-Unsubscribe-Post", "Auto-Submitted"}

// addSignature puts the signature of the author's domain in front. An existing signature does not prevent
// that: it may be invalid, for example because it covered a Bcc header.
func (tx *transaction) addSignature(ctx context.Context) error {
	if tx.submission.Author == "" {
		return nil
	}
	keys, err := tx.signingKeys()
	if err != nil || keys == nil {
		return err
	}
	k := tx.checker.selectKey(ctx, keys)
	if k == nil {
		return nil
	}
	msg, err := tx.wireMessage()
	signature := ""
	if err == nil {
		signature, err = tx.checker.sign(keys.Domain, k, tx.signedHeaders(), msg)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil { // it would fail again and again
		tx.checker.deps.Log.Error("DKIM signing failed; sending the message unsigned", "domain", keys.Domain, "selector", k.Selector, "error", err)
		return nil
	}
	// What was added before is signed, too, and stands behind the signature.
	rest := tx.prepend.String()
	tx.prepend.Reset()
	tx.prepend.WriteString(signature)
	tx.prepend.WriteString(rest)
	return nil
}

// maxParentDomains is how many domains above the author's are looked at for a key.
const maxParentDomains = 5

// signingKeys returns the account's keys for an author's domain, or else the provider's; nil if there are
// none. It skips keys whose domain is aligned with an author address that the account does not own.
func (tx *transaction) signingKeys() (*relay.DKIM, error) {
	domains := []mail.Domain{tx.submission.Author}
	for _, a := range tx.authors.Addresses {
		if !slices.Contains(domains, a.Domain()) {
			domains = append(domains, a.Domain())
		}
	}
	for _, d := range domains {
		if tx.unowned.Aligned(d) {
			continue
		}
		if keys, err := tx.accountKeys(d); keys != nil || err != nil {
			return keys, ignoreBroken(err)
		}
	}
	if fallback := tx.config.Sign.Domain; fallback != "" && !tx.unowned.Aligned(fallback) {
		keys, err := tx.checker.deps.Relay.DKIM("", fallback)
		return keys, ignoreBroken(err)
	}
	return nil, nil
}

// accountKeys returns the account's keys for a domain, or for one above it, which counts for
// receivers as well (RFC 7489 section 3.1.1); nil if there are none.
func (tx *transaction) accountKeys(d mail.Domain) (*relay.DKIM, error) {
	for range maxParentDomains {
		keys, err := tx.checker.deps.Relay.DKIM(tx.env.Client.Login, d)
		if keys != nil || err != nil {
			return keys, err
		}
		_, parent, _ := strings.Cut(string(d), ".")
		if d = mail.Domain(parent); !strings.Contains(parent, ".") {
			break
		}
	}
	return nil, nil
}

// ignoreBroken lets mail go unsigned whose key is damaged: it would wait for ever.
func ignoreBroken(err error) error {
	if mail.KindOf(err) == mail.Broken {
		return nil
	}
	return err
}

// maxHeaderRepeats is how often a field is signed that is there more than once. The signature names each.
const maxHeaderRepeats = 10

// signedHeaders are the fields of this message that are signed.
func (tx *transaction) signedHeaders() []string {
	out := slices.Concat(oversignedHeaders, oversignedHeaders)
	for _, name := range optionalHeaders {
		for range min(len(tx.header.All(name)), maxHeaderRepeats) {
			out = append(out, name)
		}
		if strings.Contains(tx.prepend.String(), name+": ") { // missing has added it
			out = append(out, name)
		}
	}
	return out
}

// wireMessage is the message as it will arrive, but for the signature: delivery breaks lines that SMTP does
// not have. The line behind it counts for nothing at the end of a text (RFC 6376 section 3.4.4), and
// ends the header where there is none.
func (tx *transaction) wireMessage() (io.Reader, error) {
	headers := tx.prepend.String()
	open := func() (io.ReadCloser, error) {
		return io.NopCloser(io.MultiReader(strings.NewReader(headers), tx.msg.Open())), nil
	}
	msg, _ := open()
	plan, err := sevenbit.NewLongLinePlan(open)
	if err != nil && !sevenbit.IsTooManyParts(err) { // that one leaves as it is
		return nil, err
	}
	if plan != nil {
		msg = io.NopCloser(plan.Reader(msg))
	}
	return io.MultiReader(msg, strings.NewReader("\r\n")), nil
}

// selectKey is the key that signs: the newest whose record is live.
func (c *Checker) selectKey(ctx context.Context, keys *relay.DKIM) *relay.DKIMKey {
	if k := keys.PendingKey(); k != nil && c.activateIfPublished(ctx, keys, k) {
		return k
	}
	return keys.ActiveKey()
}

// activateIfPublished asks whether the record of a key that is new has come into DNS, and notes it.
func (c *Checker) activateIfPublished(ctx context.Context, keys *relay.DKIM, k *relay.DKIMKey) bool {
	name := dnsrecords.DKIMRecordName(k.Selector, string(keys.Domain))
	result, known := c.dns.lookup(ctx, "key "+name+" "+string(k.RSAPrefix()), func(ctx context.Context) (string, time.Duration) {
		return c.verifyKeyRecords(ctx, keys.Domain, k)
	})
	if !known || result != string(dnsrecords.Correct) {
		return false
	}
	if err := c.deps.ActivateDKIM(ctx, relay.ChangeDKIM{Login: keys.Login, Domain: keys.Domain, Selector: k.Selector, RSAPrefix: k.RSAPrefix(), By: "dns"}); err != nil {
		c.deps.Log.Warn("cannot record that the DKIM key is published; signing with it anyway", "domain", keys.Domain, "selector", k.Selector, "error", err)
	}
	return true
}

// verifyKeyRecords compares the records of a key and its twin with what they must be.
func (c *Checker) verifyKeyRecords(ctx context.Context, domain mail.Domain, k *relay.DKIMKey) (string, time.Duration) {
	records, err := dnsrecords.DKIMRecords(domain, k)
	if err != nil {
		return string(dnsrecords.Incorrect), negativeTTL
	}
	for _, r := range records {
		switch s, _ := r.Verify(ctx, c.deps.Host.DNS); s {
		case dnsrecords.Correct:
		case dnsrecords.Unknown:
			return "", 0
		default:
			return string(s), negativeTTL
		}
	}
	return string(dnsrecords.Correct), positiveTTL
}

// sign makes the fields of a message's signatures.
func (c *Checker) sign(domain mail.Domain, k *relay.DKIMKey, headers []string, msg io.Reader) (string, error) {
	var signers []*dkim.Signer
	defer func() {
		for _, s := range signers {
			s.Close() // each has a goroutine, which ends with it
		}
	}()
	var writers []io.Writer
	for _, s := range dnsrecords.Secrets(k) {
		key, err := c.signers.get(s.Secret)
		if err != nil {
			return "", err
		}
		signer, err := dkim.NewSigner(&dkim.SignOptions{Domain: string(domain), Selector: s.Selector, Signer: key, HeaderKeys: headers,
			HeaderCanonicalization: dkim.CanonicalizationRelaxed, BodyCanonicalization: dkim.CanonicalizationRelaxed})
		if err != nil {
			return "", err
		}
		signers, writers = append(signers, signer), append(writers, signer)
	}
	if _, err := io.CopyBuffer(io.MultiWriter(writers...), msg, make([]byte, 32<<10)); err != nil {
		return "", err
	}
	var out strings.Builder
	for _, s := range signers {
		if err := s.Close(); err != nil {
			return "", err
		}
		out.WriteString(s.Signature())
	}
	return out.String(), nil
}

// signerCache are keys made ready for use, by their secrets. To read one takes longer than to sign.
type signerCache struct {
	mu       sync.Mutex // guards ready
	bySecret map[string]crypto.Signer
}

const maxSigners = 5000 // some 10 KB each

func (s *signerCache) get(secret []byte) (crypto.Signer, error) {
	s.mu.Lock()
	k := s.bySecret[string(secret)]
	s.mu.Unlock()
	if k != nil {
		return k, nil
	}
	k, err := dnsrecords.NewSigner(secret)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.bySecret) >= maxSigners || s.bySecret == nil {
		s.bySecret = map[string]crypto.Signer{}
	}
	s.bySecret[string(secret)] = k
	return k, nil
}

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

// SignConfig holds the DKIM signing settings.
type SignConfig struct {
	Domain mail.Domain `key:"domain" default:"" reload:"yes" doc:"The provider's signing domain, by which receivers and feedback loops identify the provider. It signs outbound mail, bounces and notices, and adds a second signature to mail that a customer's key signs. A smarthost gets it only if the message has no other signature. It does not sign mail whose From address is in the same organizational domain, unless the customer owns that address and has no key for it. Create its key with \"bsmtpd dkim add DOMAIN\". Empty: no such signature."`
}

func (c SignConfig) check() error {
	if d, err := mail.ParseDomain(string(c.Domain)); c.Domain != "" && (err != nil || d != c.Domain) {
		return fmt.Errorf("dkim.domain: %q is not a lowercase domain name", c.Domain)
	}
	return nil
}

// DKIMDomain returns the provider's signing domain, which may be empty.
func (c *Checker) DKIMDomain() mail.Domain { return c.config.Load().DKIM.Domain }

// oversignedHeaders are listed twice in the signature. That prevents an attacker from prepending another instance,
// which some mail clients would display instead (RFC 6376 section 8.15). Received is never signed, because each
// server adds one.
var oversignedHeaders = []string{"From", "To", "Subject", "Date"}

// optionalHeaders are signed only if present, because mailing lists add some of them. Receivers ignore the feedback
// headers (RFC 9477, and Gmail's Feedback-ID) unless they are signed.
var optionalHeaders = []string{"Sender", "Reply-To", "Cc", "Message-ID", "In-Reply-To", "References", "MIME-Version", "Content-Type",
	"Content-Transfer-Encoding", "Content-Disposition", "List-Id", "List-Unsubscribe", "List-Unsubscribe-Post", "Auto-Submitted",
	"Feedback-ID", "CFBL-Address", "CFBL-Feedback-ID"}

// addSignatures prepends a DKIM signature for the author's domain, and one for the provider's. It does so even if the
// message is already signed, because that signature may be invalid, for example if it covered a Bcc header.
func (tx *transaction) addSignatures(ctx context.Context) error {
	if tx.submission.Author == "" {
		return nil
	}
	domains, err := tx.signingKeys()
	if err != nil {
		return err
	}
	wire := sync.OnceValues(tx.wireMessage)
	signatures := ""
	for _, keys := range domains {
		k := tx.checker.selectKey(ctx, keys)
		if k == nil {
			continue
		}
		if signatures != "" {
			k = withoutEd25519(k)
		}
		open, err := wire()
		signature := ""
		if err == nil {
			signature, err = tx.checker.sign(keys.Domain, k, tx.signedHeaders(), open())
		}
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil { // deferring would not help, because every retry would fail too
			tx.checker.deps.Log.Error("DKIM signing failed; sending the message without this signature",
				"domain", keys.Domain, "selector", k.Selector, "error", err)
		}
		signatures += signature
	}
	// The headers added earlier are signed too, so the signatures go above them.
	rest := tx.prepend.String()
	tx.prepend.Reset()
	tx.prepend.WriteString(signatures)
	tx.prepend.WriteString(rest)
	return nil
}

// withoutEd25519 returns the RSA part of a key, for the second signature. All receivers support RSA, and OpenDKIM
// verifies only three signatures by default.
func withoutEd25519(k *relay.DKIMKey) *relay.DKIMKey {
	rsaOnly := *k
	rsaOnly.Ed25519 = nil
	return &rsaOnly
}

// signingKeys returns the keys of the domains that sign the message: an author's, and then the provider's. Feedback
// loops send complaints to the signing domain, so the provider's key also signs mail that has a key of its own.
func (tx *transaction) signingKeys() ([]*relay.DKIM, error) {
	own, err := tx.firstAuthorKeys()
	if ignoreBroken(err) != nil {
		return nil, err
	}
	var domains []*relay.DKIM
	mustNotAlign := tx.unowned
	if own != nil {
		domains = append(domains, own)
		mustNotAlign = tx.authors // the second signature identifies the provider, and must never pass DMARC
	}
	provider := tx.config.DKIM.Domain
	if provider == "" || mustNotAlign.Aligned(provider) {
		return domains, nil
	}
	keys, err := tx.checker.deps.Relay.DKIM("", provider)
	switch {
	case err != nil && own == nil:
		return nil, ignoreBroken(err)
	case err != nil:
		tx.checker.deps.Log.Error("cannot read the provider's DKIM key; sending the message without its signature", "domain", provider, "error", err)
	case keys != nil:
		domains = append(domains, keys)
	}
	return domains, nil
}

// maxParentDomains is the number of domain levels searched for a key, starting with the author's.
const maxParentDomains = 5

// firstAuthorKeys returns the keys of the first author that has any, or nil. It skips keys whose domain is aligned
// with an author address that the account does not own.
func (tx *transaction) firstAuthorKeys() (*relay.DKIM, error) {
	authors := []mail.Address{tx.authors.Primary}
	for _, a := range tx.authors.Addresses {
		if !slices.ContainsFunc(authors, func(b mail.Address) bool { return b.Domain() == a.Domain() }) {
			authors = append(authors, a)
		}
	}
	for _, a := range authors {
		if tx.unowned.Aligned(a.Domain()) {
			continue
		}
		if keys, err := tx.authorKeys(a); keys != nil || err != nil {
			return keys, err
		}
	}
	return nil, nil
}

// authorKeys returns the keys that the client may use for an author's domain or for a parent domain, which also
// aligns under DMARC (RFC 7489 section 3.1.1). It returns nil if there are none.
func (tx *transaction) authorKeys(author mail.Address) (*relay.DKIM, error) {
	holder, err := tx.checker.owners().KeyHolder(tx.env.Client.Login, author)
	if ignoreBroken(err) != nil {
		return nil, err
	}
	d := author.Domain()
	for range maxParentDomains {
		keys, err := tx.checker.deps.Relay.DKIM(holder, d)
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

// ignoreBroken discards the error for a damaged key record, so that mail is sent unsigned instead of being deferred
// indefinitely.
func ignoreBroken(err error) error {
	if mail.KindOf(err) == mail.Broken {
		return nil
	}
	return err
}

// maxHeaderRepeats is the maximum number of instances of one header that are signed. Each needs an entry in the h=
// tag.
const maxHeaderRepeats = 10

// signedHeaders returns the header names for the signature's h= tag.
func (tx *transaction) signedHeaders() []string {
	out := slices.Concat(oversignedHeaders, oversignedHeaders)
	added := "\n" + tx.prepend.String()
	for _, name := range optionalHeaders {
		for range min(len(tx.header.All(name)), maxHeaderRepeats) {
			out = append(out, name)
		}
		if strings.Contains(added, "\n"+name+": ") { // added by addMissingHeaders
			out = append(out, name)
		}
	}
	return out
}

// wireMessage returns a function that opens the message as it will be delivered, apart from the signatures: with the
// prepended headers, and with overlong lines broken as delivery does. It appends a CRLF, which ends the header of a
// message without a body, and is otherwise ignored (RFC 6376 section 3.4.4).
func (tx *transaction) wireMessage() (func() io.Reader, error) {
	headers := tx.prepend.String()
	open := func() (io.ReadCloser, error) {
		return io.NopCloser(io.MultiReader(strings.NewReader(headers), tx.msg.Open())), nil
	}
	plan, err := sevenbit.NewLongLinePlan(open)
	if err != nil && !sevenbit.IsTooManyParts(err) { // a message with too many parts is delivered unchanged
		return nil, err
	}
	return func() io.Reader {
		msg, _ := open()
		if plan != nil {
			msg = io.NopCloser(plan.Reader(msg))
		}
		return io.MultiReader(msg, strings.NewReader("\r\n"))
	}, nil
}

// selectKey returns the newest key whose DNS record is published, or nil.
func (c *Checker) selectKey(ctx context.Context, keys *relay.DKIM) *relay.DKIMKey {
	if k := keys.PendingKey(); k != nil && c.activateIfPublished(ctx, keys, k) {
		return k
	}
	return keys.ActiveKey()
}

// activateIfPublished reports whether the DNS records of the pending key k are published, and if so activates it.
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

// verifyKeyRecords checks the DNS records of a key's RSA and Ed25519 selectors. It returns the result and its TTL
// for dnsCache.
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

// sign returns the DKIM-Signature headers for a message, one for each algorithm of k.
func (c *Checker) sign(domain mail.Domain, k *relay.DKIMKey, headers []string, msg io.Reader) (string, error) {
	var signers []*dkim.Signer
	defer func() {
		for _, s := range signers {
			s.Close() // stops the signer's goroutine
		}
	}()
	var writers []io.Writer
	for _, s := range dnsrecords.SigningKeys(k) {
		key, err := c.signer(s.Secret)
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

const maxSigners = 2500 // per cache generation; about 10 KB each

// signer returns the parsed form of a private key. It is cached, because parsing takes longer than signing.
func (c *Checker) signer(secret []byte) (crypto.Signer, error) {
	if k, ok := c.signers.Get(string(secret)); ok {
		return k, nil
	}
	k, err := dnsrecords.NewSigner(secret)
	if err == nil {
		c.signers.Put(string(secret), k)
	}
	return k, err
}

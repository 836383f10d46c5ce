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

// always are signed, and named twice: so nobody adds another one in front, which some programs
// would show instead (RFC 6376 section 8.15). Received is never signed, for each server adds one.
var always = []string{"From", "To", "Subject", "Date"}

// present are signed if they are there. Mailing lists add some of them.
var present = []string{"Sender", "Reply-To", "Cc", "Message-ID", "In-Reply-To", "References", "MIME-Version", "Content-Type",
	"Content-Transfer-Encoding", "Content-Disposition", "List-Id", "List-Unsubscribe", "List-Unsubscribe-Post", "Auto-Submitted"}

// signed puts the signature of the author's domain in front. An existing signature does not prevent
// that: it may be invalid, for example because it covered a Bcc header.
func (v *visit) signed(ctx context.Context) error {
	if v.sent.Author == "" {
		return nil
	}
	keys, err := v.keys()
	if err != nil || keys == nil {
		return err
	}
	k := v.desk.usable(ctx, keys)
	if k == nil {
		return nil
	}
	text, err := v.whole()
	field := ""
	if err == nil {
		field, err = v.desk.sign(keys.Domain, k, v.signs(), text)
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil { // it would fail again and again
		v.desk.deps.Log.Error("DKIM signing failed; sending the message unsigned", "domain", keys.Domain, "selector", k.Selector, "error", err)
		return nil
	}
	// What was added before is signed, too, and stands behind the signature.
	rest := v.fields.String()
	v.fields.Reset()
	v.fields.WriteString(field)
	v.fields.WriteString(rest)
	return nil
}

// maxAbove is how many domains above the author's are looked at for a key.
const maxAbove = 5

// keys returns the account's keys for an author's domain, or else the provider's; nil if there are
// none. It skips keys whose domain is aligned with an author address that the account does not own.
func (v *visit) keys() (*relay.DKIM, error) {
	domains := []mail.Domain{v.sent.Author}
	for _, a := range v.authors.Addresses {
		if !slices.Contains(domains, a.Domain()) {
			domains = append(domains, a.Domain())
		}
	}
	for _, d := range domains {
		if v.unowned.Aligned(d) {
			continue
		}
		if keys, err := v.accountKeys(d); keys != nil || err != nil {
			return keys, unlessBroken(err)
		}
	}
	if own := v.set.Sign.Domain; own != "" && !v.unowned.Aligned(own) {
		keys, err := v.desk.deps.Relay.DKIM("", own)
		return keys, unlessBroken(err)
	}
	return nil, nil
}

// accountKeys returns the account's keys for a domain, or for one above it, which counts for
// receivers as well (RFC 7489 section 3.1.1); nil if there are none.
func (v *visit) accountKeys(d mail.Domain) (*relay.DKIM, error) {
	for range maxAbove {
		keys, err := v.desk.deps.Relay.DKIM(v.letter.Client.Login, d)
		if keys != nil || err != nil {
			return keys, err
		}
		_, above, _ := strings.Cut(string(d), ".")
		if d = mail.Domain(above); !strings.Contains(above, ".") {
			break
		}
	}
	return nil, nil
}

// unlessBroken lets mail go unsigned whose key is damaged: it would wait for ever.
func unlessBroken(err error) error {
	if mail.KindOf(err) == mail.Broken {
		return nil
	}
	return err
}

// maxRepeated is how often a field is signed that is there more than once. The signature names each.
const maxRepeated = 10

// signs are the fields of this message that are signed.
func (v *visit) signs() []string {
	out := slices.Concat(always, always)
	for _, name := range present {
		for range min(len(v.header.All(name)), maxRepeated) {
			out = append(out, name)
		}
		if strings.Contains(v.fields.String(), name+": ") { // missing has added it
			out = append(out, name)
		}
	}
	return out
}

// whole is the message as it will arrive, but for the signature: delivery breaks lines that SMTP does
// not have. The line behind it counts for nothing at the end of a text (RFC 6376 section 3.4.4), and
// ends the header where there is none.
func (v *visit) whole() (io.Reader, error) {
	fields := v.fields.String()
	open := func() (io.ReadCloser, error) {
		return io.NopCloser(io.MultiReader(strings.NewReader(fields), v.text.Open())), nil
	}
	text, _ := open()
	plan, err := sevenbit.NewLongLinePlan(open)
	if err != nil && !sevenbit.IsTooManyParts(err) { // that one leaves as it is
		return nil, err
	}
	if plan != nil {
		text = io.NopCloser(plan.Reader(text))
	}
	return io.MultiReader(text, strings.NewReader("\r\n")), nil
}

// usable is the key that signs: the newest whose record is live.
func (d *Desk) usable(ctx context.Context, keys *relay.DKIM) *relay.DKIMKey {
	if k := keys.PendingKey(); k != nil && d.live(ctx, keys, k) {
		return k
	}
	return keys.ActiveKey()
}

// live asks whether the record of a key that is new has come into DNS, and notes it.
func (d *Desk) live(ctx context.Context, keys *relay.DKIM, k *relay.DKIMKey) bool {
	name := dnsrecords.DKIMRecordName(k.Selector, string(keys.Domain))
	says, known := d.dns.ask(ctx, "key "+name+" "+string(k.RSAPrefix()), func(ctx context.Context) (string, time.Duration) {
		return d.published(ctx, keys.Domain, k)
	})
	if !known || says != string(dnsrecords.Correct) {
		return false
	}
	if err := d.deps.Live(ctx, relay.ChangeDKIM{Login: keys.Login, Domain: keys.Domain, Selector: k.Selector, RSAPrefix: k.RSAPrefix(), By: "dns"}); err != nil {
		d.deps.Log.Warn("cannot record that the DKIM key is published; signing with it anyway", "domain", keys.Domain, "selector", k.Selector, "error", err)
	}
	return true
}

// published compares the records of a key and its twin with what they must be.
func (d *Desk) published(ctx context.Context, domain mail.Domain, k *relay.DKIMKey) (string, time.Duration) {
	all, err := dnsrecords.DKIMRecords(domain, k)
	if err != nil {
		return string(dnsrecords.Incorrect), badTime
	}
	for _, r := range all {
		switch s, _ := r.Verify(ctx, d.deps.Host.DNS); s {
		case dnsrecords.Correct:
		case dnsrecords.Unknown:
			return "", 0
		default:
			return string(s), badTime
		}
	}
	return string(dnsrecords.Correct), goodTime
}

// sign makes the fields of a message's signatures.
func (d *Desk) sign(domain mail.Domain, k *relay.DKIMKey, fields []string, text io.Reader) (string, error) {
	var signers []*dkim.Signer
	defer func() {
		for _, s := range signers {
			s.Close() // each has a goroutine, which ends with it
		}
	}()
	var all []io.Writer
	for _, s := range dnsrecords.Secrets(k) {
		key, err := d.signers.of(s.Secret)
		if err != nil {
			return "", err
		}
		signer, err := dkim.NewSigner(&dkim.SignOptions{Domain: string(domain), Selector: s.Selector, Signer: key, HeaderKeys: fields,
			HeaderCanonicalization: dkim.CanonicalizationRelaxed, BodyCanonicalization: dkim.CanonicalizationRelaxed})
		if err != nil {
			return "", err
		}
		signers, all = append(signers, signer), append(all, signer)
	}
	if _, err := io.CopyBuffer(io.MultiWriter(all...), text, make([]byte, 32<<10)); err != nil {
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

// signers are keys made ready for use, by their secrets. To read one takes longer than to sign.
type signers struct {
	mu    sync.Mutex // guards ready
	ready map[string]crypto.Signer
}

const maxSigners = 5000 // some 10 KB each

func (s *signers) of(secret []byte) (crypto.Signer, error) {
	s.mu.Lock()
	k := s.ready[string(secret)]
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
	if len(s.ready) >= maxSigners || s.ready == nil {
		s.ready = map[string]crypto.Signer{}
	}
	s.ready[string(secret)] = k
	return k, nil
}

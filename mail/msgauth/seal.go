package msgauth

import (
	"context"
	"crypto"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/base64"
	"errors"
	"fmt"
	"strings"
	"time"

	"bsmtpd/mail"
)

// Sealer adds an ARC set to forwarded messages (RFC 8617).
type Sealer struct {
	Domain   mail.Domain
	Selector string
	Key      crypto.Signer // must be RSA; other algorithms are not yet widely supported
}

// sealedFields are the headers that the ARC-Message-Signature covers, in all their occurrences. Headers that
// servers add in transit are excluded (RFC 8617 section 4.1.2).
var sealedFields = []string{"from", "to", "cc", "subject", "date", "message-id", "reply-to", "sender", "in-reply-to", "references",
	"mime-version", "content-type", "content-transfer-encoding", "list-id", "list-unsubscribe", "list-unsubscribe-post", "auto-submitted", "dkim-signature"}

// Seal returns the ARC headers to prepend to m, which pass the results in report to the next server. It returns ""
// if a seal would be useless because the existing chain is broken, could not be verified, or is at its maximum
// length.
func (s *Sealer) Seal(ctx context.Context, m Message, report *Report, now time.Time) (string, error) {
	h, body := readHeader(m.Open(), m.PrependedHeaders, make([]byte, 0, headerBufferSize))
	_, old := h.signatureFields()
	chain, _ := old.parse(now)
	n, cv := len(chain.sets)+1, "none"
	if n > 1 {
		cv = "pass"
	}
	if h.truncated || chain.failure != nil || string(report.ARC.Result) != cv || n > maxARCSets {
		return "", nil
	}
	bufs := new(bodyBuffers)
	sum := bufs.newHash(true)
	if err := bufs.hashBody(ctx, body, sum); err != nil {
		return "", fmt.Errorf("read the message: %w", err)
	}
	names := h.presentNames(sealedFields)
	_, results, _ := strings.Cut(report.Header, ":")
	aar := newField(fmt.Sprintf("ARC-Authentication-Results: i=%d;%s", n, results))
	unsigned := fmt.Sprintf("ARC-Message-Signature: i=%d; a=rsa-sha256; c=relaxed/relaxed; d=%s; s=%s; t=%d;\r\n\th=%s;\r\n\tbh=%s;\r\n\tb=",
		n, s.Domain, s.Selector, now.Unix(), strings.Join(names, ":\r\n\t "), base64.StdEncoding.EncodeToString(sum.sum()))
	signature, err := s.sign(unsigned, (&signature{field: newField(unsigned), headerNames: names}).headerSum(h, h.index()))
	if err != nil {
		return "", err
	}
	unsigned = fmt.Sprintf("ARC-Seal: i=%d; a=rsa-sha256; cv=%s; d=%s; s=%s; t=%d;\r\n\tb=", n, cv, s.Domain, s.Selector, now.Unix())
	sealHash := sha256.New()
	for _, set := range chain.sets {
		for _, f := range []field{set.results, set.signature, set.seal} {
			sealHash.Write(appendField(nil, f, true))
		}
	}
	sealHash.Write(appendField(nil, aar, true))
	sealHash.Write(appendField(nil, signature, true))
	sealHash.Write(appendSignature(nil, newField(unsigned), true))
	seal, err := s.sign(unsigned, sealHash.Sum(nil))
	return string(seal.raw) + string(signature.raw) + string(aar.raw), err
}

// sign signs sum and appends the signature to unsigned, a header that ends in "b=".
func (s *Sealer) sign(unsigned string, sum []byte) (field, error) {
	if _, ok := s.Key.Public().(*rsa.PublicKey); !ok {
		return field{}, errors.New("ARC sealing requires an RSA key")
	}
	b, err := s.Key.Sign(nil, sum, crypto.SHA256) // PKCS #1 v1.5 needs no randomness
	if err != nil {
		return field{}, err
	}
	line, rest := maxLineBytes-len("\tb="), base64.StdEncoding.EncodeToString(b)
	for len(rest) > line {
		unsigned, rest = unsigned+rest[:line]+"\r\n\t", rest[line:]
	}
	return newField(unsigned + rest + "\r\n"), nil
}

func newField(s string) field { return field{[]byte(s), strings.IndexByte(s, ':')} }

// presentNames returns each of names once per occurrence in the header.
func (h *Header) presentNames(names []string) (out []string) {
	for _, name := range names {
		for _, f := range h.fields {
			if f.hasName(name) {
				out = append(out, name)
			}
		}
	}
	return out
}

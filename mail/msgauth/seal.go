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

// Sealer is who puts a seal on what he passes on (RFC 8617).
type Sealer struct {
	Domain   mail.Domain
	Selector string
	Key      crypto.Signer // of RSA: others do not read all else yet
}

// sealedFields are signed, each as often as it is there. Those that servers add on the way are not
// among them (RFC 8617 section 4.1.2).
var sealedFields = []string{"from", "to", "cc", "subject", "date", "message-id", "reply-to", "sender", "in-reply-to", "references",
	"mime-version", "content-type", "content-transfer-encoding", "list-id", "list-unsubscribe", "list-unsubscribe-post", "auto-submitted", "dkim-signature"}

// Seal gives the fields that tell the next server what was found in a message, which go in front
// of it. They are empty where a seal would help nobody: those before are broken, or not known to be
// whole, or there are too many.
func (s *Sealer) Seal(ctx context.Context, m Message, p *Proof, now time.Time) (string, error) {
	h, body := readHeader(m.Open(), m.Ours, make([]byte, 0, headerSpace))
	_, old := h.signatures()
	before, _ := old.read()
	n, whole := len(before.sets)+1, "none"
	if n > 1 {
		whole = "pass"
	}
	if h.cut || before.fault != nil || string(p.ARC.Result) != whole || n > maxSets {
		return "", nil
	}
	sum := newBodyHash(true)
	if err := hashBody(ctx, body, sum); err != nil {
		return "", fmt.Errorf("read the message: %w", err)
	}
	names := h.present(sealedFields)
	_, results, _ := strings.Cut(p.Field, ":")
	saw := fieldOf(fmt.Sprintf("ARC-Authentication-Results: i=%d;%s", n, results))
	text := fmt.Sprintf("ARC-Message-Signature: i=%d; a=rsa-sha256; c=relaxed/relaxed; d=%s; s=%s; t=%d;\r\n\th=%s;\r\n\tbh=%s;\r\n\tb=",
		n, s.Domain, s.Selector, now.Unix(), strings.Join(names, ":\r\n\t "), base64.StdEncoding.EncodeToString(sum.sum()))
	signature, err := s.sign(text, (&signature{field: fieldOf(text), names: names}).headerSum(h, h.index()))
	if err != nil {
		return "", err
	}
	text = fmt.Sprintf("ARC-Seal: i=%d; a=rsa-sha256; cv=%s; d=%s; s=%s; t=%d;\r\n\tb=", n, whole, s.Domain, s.Selector, now.Unix())
	all := sha256.New()
	for _, one := range before.sets {
		for _, f := range []field{one.results, one.signature, one.seal} {
			all.Write(appendField(nil, f, true))
		}
	}
	all.Write(appendField(nil, saw, true))
	all.Write(appendField(nil, signature, true))
	all.Write(appendSignature(nil, fieldOf(text), true))
	seal, err := s.sign(text, all.Sum(nil))
	return string(seal.raw) + string(signature.raw) + string(saw.raw), err
}

// sign ends a field that wants a signature of sum.
func (s *Sealer) sign(text string, sum []byte) (field, error) {
	if _, ok := s.Key.Public().(*rsa.PublicKey); !ok {
		return field{}, errors.New("ARC sealing requires an RSA key")
	}
	b, err := s.Key.Sign(nil, sum, crypto.SHA256) // PKCS #1 v1.5 needs no chance
	if err != nil {
		return field{}, err
	}
	line, rest := lineBytes-len("\tb="), base64.StdEncoding.EncodeToString(b)
	for len(rest) > line {
		text, rest = text+rest[:line]+"\r\n\t", rest[line:]
	}
	return fieldOf(text + rest + "\r\n"), nil
}

func fieldOf(s string) field { return field{[]byte(s), strings.IndexByte(s, ':')} }

// present are those of some names that the header has, each as often as it is there.
func (h *Header) present(names []string) (out []string) {
	for _, name := range names {
		for _, f := range h.fields {
			if f.is(name) {
				out = append(out, name)
			}
		}
	}
	return out
}

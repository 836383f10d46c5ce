package outbound

import (
	"bytes"
	"cmp"
	"context"
	"io"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/ownership"
	"bsmtpd/account/relay"
	"bsmtpd/filter/policy"
	"bsmtpd/mail"
	"bsmtpd/mail/mimeparse"
)

// pendingKeyTimeout limits how long a notice waits to learn whether a new key has been published.
const pendingKeyTimeout = time.Second

// SignNotice returns the DKIM-Signature headers for a bounce or notice that this server has composed, or "" if there
// is no key. It logs a failure and returns "", because the message must be sent regardless.
func (c *Checker) SignNotice(ctx context.Context, msg []byte) string {
	signature, err := c.Signature(ctx, ownership.ReadAuthors(bytes.NewReader(msg)).Primary.Domain(), msg)
	if err != nil {
		c.deps.Log.Error("DKIM signing failed; sending the notice unsigned", "error", err)
	}
	return signature
}

// Signature returns the DKIM-Signature headers for a message that this server has composed, or "" if there is no
// key. author is the domain in From. It makes no ownership checks, so msg must never be submitted or received mail.
func (c *Checker) Signature(ctx context.Context, author mail.Domain, msg []byte) (string, error) {
	candidates, err := c.providerKeys(author)
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, pendingKeyTimeout)
	defer cancel()
	for i := range candidates {
		if k := c.selectKey(ctx, &candidates[i]); k != nil {
			return c.signComposed(candidates[i].Domain, k, msg)
		}
	}
	return "", nil
}

// providerKeys returns the provider's keys that may sign for an author's domain, in order of preference: those of the
// domain and its parents, those of other aligned domains, and those of the fallback domain.
func (c *Checker) providerKeys(author mail.Domain) (keys []relay.DKIM, err error) {
	fallback := c.config.Load().DKIM.Domain
	for d := range c.deps.Relay.DKIMs("", &err) {
		if d.Domain == fallback || ownership.Aligned(d.Domain, author) {
			keys = append(keys, d)
		}
	}
	rank := func(d mail.Domain) int {
		switch {
		case !ownership.Aligned(d, author):
			return -1
		case strings.HasSuffix("."+string(author), "."+string(d)):
			return len(d)
		}
		return 0
	}
	slices.SortStableFunc(keys, func(a, b relay.DKIM) int { return cmp.Compare(rank(b.Domain), rank(a.Domain)) })
	return keys, ignoreBroken(err)
}

// signComposed signs a message that this server has composed. It oversigns the optional headers too. A bounce quotes
// its recipient's message, which an added Content-Type header could otherwise present as the provider's own text.
func (c *Checker) signComposed(domain mail.Domain, k *relay.DKIMKey, msg []byte) (string, error) {
	tx := &transaction{msg: policy.Message{Open: func() io.Reader { return bytes.NewReader(msg) }}}
	tx.header = mimeparse.Open(tx.msg.Open(), mimeparse.Primary).Header
	open, err := tx.wireMessage()
	if err != nil {
		return "", err
	}
	return c.sign(domain, k, slices.Concat(tx.signedHeaders(), optionalHeaders), open())
}

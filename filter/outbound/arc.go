package outbound

import (
	"context"

	"bsmtpd/filter/policy"
	"bsmtpd/mail"
)

// Sealer returns the ARC sealer (RFC 8617) for a provider domain, which uses that domain's DKIM key. It returns nil
// if there is no usable published key.
func (c *Checker) Sealer(ctx context.Context, domain mail.Domain) (*policy.Sealer, error) {
	keys, err := c.deps.Relay.DKIM("", domain)
	if keys == nil || err != nil {
		return nil, ignoreBroken(err)
	}
	k := c.selectKey(ctx, keys)
	if k == nil {
		return nil, nil
	}
	key, err := c.signer(k.RSA)
	if err != nil {
		c.deps.Log.Error("cannot load the ARC key; forwarding mail without a seal", "domain", domain, "selector", k.Selector, "error", err)
		return nil, nil
	}
	return &policy.Sealer{Domain: domain, Selector: k.Selector, Key: key}, nil
}

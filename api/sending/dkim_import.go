package sending

import (
	"bytes"
	"context"

	"bsmtpd/account/dnsrecords"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// importDKIM stores an existing key under its selector, and activates it if its DNS record is published. Both steps
// are skipped if they are already done, so an interrupted import can be repeated.
func (h *DKIMHandler) importDKIM(ctx context.Context, in *struct {
	SelectorPath
	Body wire.ImportDKIM
}) (*endpoint.Response[wire.DKIM], error) {
	login, domain, err := h.domainOwner(in.Domain)
	if err != nil {
		return nil, err
	}
	c := relay.PutDKIM{Login: login, Domain: domain, By: endpoint.CallerOf(ctx).Name}
	if c.Selector, err = dnsrecords.ParseSelector(in.Selector, string(domain)); err != nil {
		return nil, endpoint.Invalid(err)
	}
	if c.Selector == allSelectors {
		return nil, mail.Fail(mail.Invalid, `the selector "all" is reserved; publish the key under another selector`)
	}
	if c.RSA, err = dnsrecords.ImportRSA(in.Body.PrivateKey); err != nil {
		return nil, endpoint.Invalid(err)
	}
	keys, err := h.Node.Relay().DKIM(login, domain)
	if err != nil {
		return nil, err
	}
	if k := keys.Key(c.Selector); k == nil || !bytes.Equal(k.RSA, c.RSA) {
		if _, err := command.Propose(ctx, h.Node, c); err != nil {
			return nil, err
		}
	}
	out, err := h.dkimResponse(ctx, login, domain, true)
	if err != nil {
		return nil, err
	}
	for _, k := range out.Body.Keys {
		if k.Selector != c.Selector || k.State != "waits" || k.Records[0].Live != string(dnsrecords.Correct) {
			continue
		}
		imported := relay.DKIMKey{RSA: c.RSA}
		if err := command.Do(ctx, h.Node, relay.ChangeDKIM{Login: login, Domain: domain, Selector: c.Selector, RSAPrefix: imported.RSAPrefix(), By: c.By}); err != nil {
			return nil, err
		}
		return h.dkimResponse(ctx, login, domain, true)
	}
	return out, nil
}

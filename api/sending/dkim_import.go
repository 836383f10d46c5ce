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
	login, err := h.domainOwner(in.Domain)
	if err != nil {
		return nil, err
	}
	c := relay.PutDKIM{Login: login, Domain: in.Domain, By: endpoint.CallerOf(ctx).Name}
	if c.Selector, err = dnsrecords.ParseSelector(in.Selector, string(in.Domain)); err != nil {
		return nil, endpoint.Invalid(err)
	}
	if c.Selector == allSelectors {
		return nil, mail.Fail(mail.Invalid, `the selector "all" is reserved; publish the key under another selector`)
	}
	if c.RSA, err = dnsrecords.ImportRSA(in.Body.PrivateKey); err != nil {
		return nil, endpoint.Invalid(err)
	}
	keys, err := h.Node.Relay().DKIM(login, in.Domain)
	if err != nil {
		return nil, err
	}
	if k := keys.Key(c.Selector); k == nil || !bytes.Equal(k.RSA, c.RSA) {
		if _, err := command.Propose(ctx, h.Node, c); err != nil {
			return nil, err
		}
	}
	out, err := h.dkimResponse(ctx, login, in.Domain, true)
	if err != nil {
		return nil, err
	}
	for _, k := range out.Body.Keys {
		if k.Selector != c.Selector || k.State != "waits" || k.Records[0].Live != string(dnsrecords.Correct) {
			continue
		}
		imported := relay.DKIMKey{RSA: c.RSA}
		activate := relay.ChangeDKIM{Login: login, Domain: in.Domain, Selector: c.Selector, RSAPrefix: imported.RSAPrefix(), By: c.By}
		if err := command.Do(ctx, h.Node, activate); err != nil {
			return nil, err
		}
		return h.dkimResponse(ctx, login, in.Domain, true)
	}
	return out, nil
}

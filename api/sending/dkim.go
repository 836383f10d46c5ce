package sending

import (
	"context"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/dnsrecords"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// DKIMHandler serves DKIM keys.
type DKIMHandler struct {
	Node         Node
	Host         host.Host
	ProbeTimeout func() time.Duration

	Streams *endpoint.Streamer
}

// Register adds the handler's endpoints to the API.
func (h *DKIMHandler) Register(a huma.API) {
	const path = "/domains/{domain}/dkim"
	g := endpoint.NewGroup(a, "relay")
	g.ForAccount(endpoint.ByDomain).WithReadScope().Handle("GET", path, "get-dkim", "Get a domain's DKIM keys and the DNS records to publish", h.getDKIM)
	g.WithReadScope().Handle("GET", "/dkim", "list-dkim", "List domains with DKIM keys, as JSON lines of DKIM, without DNS lookups", h.listDKIM)
	g.RequireRecentLogin().Handle("POST", path, "add-dkim", "Generate a DKIM key; it becomes active once its DNS record is published", h.addDKIM)
	g.RequireRecentLogin().Handle("PUT", path+"/{selector}", "import-dkim",
		"Import an existing DKIM key; it becomes active once its DNS record is published", h.importDKIM)
	g.Handle("POST", path+"/{selector}/sign", "sign-dkim", "Activate a DKIM key whose DNS record is published", h.activateDKIM)
	g.Handle("DELETE", path+"/{selector}", "remove-dkim", "Remove a DKIM key; the selector all removes every key of the domain", h.removeDKIM)
}

// SelectorPath holds the path parameters that identify a DKIM key.
type SelectorPath struct {
	endpoint.DomainPath
	Selector string `path:"selector"`
}

// allSelectors is the selector that means all of a domain's keys.
const allSelectors = "all"

// domainOwner returns the account that owns a domain. The login is empty for the provider's own domains
// and for unknown domains.
func (h *DKIMHandler) domainOwner(domain mail.Domain) (mail.Login, error) {
	d, err := h.Node.Directory().Domain(domain)
	if err != nil || d == nil {
		return "", err
	}
	return d.Login, nil
}

func (h *DKIMHandler) listDKIM(ctx context.Context, _ *struct{}) (*huma.StreamResponse, error) {
	return h.Streams.Stream(func(emit func(any) error) (scanErr error) {
		for d := range endpoint.Paginate(endpoint.PageSize, h.Node.Relay().SigningDomains, &scanErr) {
			out, err := h.dkimResponse(ctx, d.Login, d.Name, false)
			if err == nil {
				err = emit(out.Body)
			}
			if err != nil {
				return err
			}
		}
		return scanErr
	}), nil
}

func (h *DKIMHandler) getDKIM(ctx context.Context, in *struct {
	endpoint.DomainPath
	DNS bool `query:"dns" default:"true" doc:"look up the published DNS records"`
}) (*endpoint.Response[wire.DKIM], error) {
	login, err := h.domainOwner(in.Domain)
	if err != nil {
		return nil, err
	}
	return h.dkimResponse(ctx, login, in.Domain, in.DNS)
}

func (h *DKIMHandler) dkimResponse(ctx context.Context, login mail.Login, domain mail.Domain, useDNS bool) (*endpoint.Response[wire.DKIM], error) {
	keys, err := h.Node.Relay().DKIM(login, domain)
	if err != nil {
		return nil, err
	}
	out := wire.DKIM{Domain: domain, Account: login, Keys: []wire.DKIMKey{}}
	if keys == nil {
		return endpoint.Respond(out), nil
	}
	ctx, cancel := context.WithTimeout(ctx, h.ProbeTimeout())
	defer cancel()
	for i := range keys.Keys {
		k := &keys.Keys[i]
		key := wire.DKIMKey{Selector: k.Selector, State: "signs", Added: k.Added.Std(), By: k.By, Forced: k.Forced}
		switch {
		case k.RetainUntil != 0:
			key.State, key.Until = "old", k.RetainUntil.Std()
		case k.ActiveSince == 0:
			key.State = "waits"
		}
		if k.ActiveSince != 0 {
			key.Signs = k.ActiveSince.Std()
		}
		records, err := dnsrecords.DKIMRecords(domain, k)
		if err != nil {
			return nil, &mail.Error{Kind: mail.Broken, Err: err}
		}
		for _, r := range records {
			rec := wire.TXTRecord{Name: r.Name, Text: r.Text, Pieces: dnsrecords.SplitTXT(r.Text), Zone: r.ZoneEntry()}
			if useDNS {
				state, found := r.Verify(ctx, h.Host.DNS)
				rec.Live, rec.Found = string(state), found
			}
			key.Records = append(key.Records, rec)
		}
		out.Keys = append(out.Keys, key)
	}
	return endpoint.Respond(out), nil
}

func (h *DKIMHandler) addDKIM(ctx context.Context, in *struct {
	endpoint.DomainPath
	Body wire.AddDKIM
}) (*endpoint.Response[wire.DKIM], error) {
	login, err := h.domainOwner(in.Domain)
	if err != nil {
		return nil, err
	}
	c := relay.PutDKIM{Login: login, Domain: in.Domain, By: endpoint.CallerOf(ctx).Name}
	if c.RSA, err = dnsrecords.NewRSA(); err == nil && in.Body.Ed25519 {
		c.Ed25519, err = dnsrecords.NewEd25519(host.RandReader(h.Host.Rand("dkim")))
	}
	if err != nil {
		return nil, err
	}
	if _, err := command.Propose(ctx, h.Node, c); err != nil {
		return nil, err
	}
	return h.dkimResponse(ctx, login, in.Domain, false)
}

func (h *DKIMHandler) activateDKIM(ctx context.Context, in *struct {
	SelectorPath
	Body wire.ActivateDKIM
}) (*struct{}, error) {
	login, err := h.domainOwner(in.Domain)
	if err != nil {
		return nil, err
	}
	c := relay.ChangeDKIM{Login: login, Domain: in.Domain, Selector: in.Selector, Forced: in.Body.Force, By: endpoint.CallerOf(ctx).Name}
	if !in.Body.Force {
		if c.RSAPrefix, err = h.verifyPublished(ctx, login, in.Domain, in.Selector); err != nil {
			return nil, err
		}
	}
	return nil, command.Do(ctx, h.Node, c)
}

// verifyPublished checks that the DNS records of a DKIM key are published. It returns the RSA prefix that
// identifies the verified key, or nil if there is no such key.
func (h *DKIMHandler) verifyPublished(ctx context.Context, login mail.Login, domain mail.Domain, selector string) ([]byte, error) {
	keys, err := h.Node.Relay().DKIM(login, domain)
	if err != nil || keys == nil {
		return nil, err // the command reports the missing key
	}
	ctx, cancel := context.WithTimeout(ctx, h.ProbeTimeout())
	defer cancel()
	for i := range keys.Keys {
		k := &keys.Keys[i]
		if k.Selector != selector {
			continue
		}
		records, err := dnsrecords.DKIMRecords(domain, k)
		if err != nil {
			return nil, &mail.Error{Kind: mail.Broken, Err: err}
		}
		for _, r := range records {
			if state, found := r.Verify(ctx, h.Host.DNS); state != dnsrecords.Correct {
				return nil, mail.Failf(mail.Conflict, "%s; publish the record first, or use --force to activate the key anyway", found).
					WithCode(mail.CodeConfirmationRequired)
			}
		}
		return k.RSAPrefix(), nil
	}
	return nil, nil
}

func (h *DKIMHandler) removeDKIM(ctx context.Context, in *SelectorPath) (*struct{}, error) {
	login, err := h.domainOwner(in.Domain)
	if err != nil {
		return nil, err
	}
	c := relay.ChangeDKIM{Login: login, Domain: in.Domain, Selector: in.Selector, Remove: true, By: endpoint.CallerOf(ctx).Name}
	if in.Selector == allSelectors {
		c.Selector = ""
	}
	return nil, command.Do(ctx, h.Node, c)
}

package api

import (
	"context"
	"fmt"

	"github.com/danielgtaylor/huma/v2"

	"bsmtpd/account/dnsrecords"
	"bsmtpd/account/relay"
	"bsmtpd/api/wire"
	"bsmtpd/host"
	"bsmtpd/mail"
)

func (s *Server) registerDKIM(a huma.API) {
	const tag, path = "relay", "/domains/{domain}/dkim"
	register(a, forAccount(ofDomain, call("GET", path, tag, "get-dkim", "Get a domain's DKIM keys and the DNS records to publish", ScopeRead)), s.getDKIM)
	register(a, call("GET", "/dkim", tag, "list-dkim", "List domains with DKIM keys, as JSON lines of DKIM, without DNS lookups", ScopeRead), s.listDKIM)
	register(a, recentOnly(call("POST", path, tag, "add-dkim", "Generate a DKIM key; it becomes active once its DNS record is published", ScopeAdmin)), s.addDKIM)
	register(a, call("POST", path+"/{selector}/sign", tag, "sign-dkim", "Activate a DKIM key whose DNS record is published", ScopeAdmin), s.signDKIM)
	register(a, call("DELETE", path+"/{selector}", tag, "remove-dkim", "Remove a DKIM key; the selector all removes every key of the domain", ScopeAdmin), s.removeDKIM)
}

// SelectorPath names a key.
type SelectorPath struct {
	DomainPath
	Selector string `path:"selector"`
}

// allKeys stands for every selector.
const allKeys = "all"

// signsFor finds whose a domain is; no login: the provider's, or nobody's here.
func (s *Server) signsFor(name string) (mail.Login, mail.Domain, error) {
	domain, err := domainNameOf(name)
	if err != nil {
		return "", "", err
	}
	d, err := s.deps.Node.Directory().Domain(domain)
	if err != nil || d == nil {
		return "", domain, err
	}
	return d.Login, domain, nil
}

func (s *Server) listDKIM(ctx context.Context, _ *struct{}) (*huma.StreamResponse, error) {
	return s.stream(func(emit func(any) error) (scanErr error) {
		for d := range pages(pageRows, s.deps.Node.Relay().SigningDomains, &scanErr) {
			out, err := s.dkimOut(ctx, d.Login, d.Name, false)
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

func (s *Server) getDKIM(ctx context.Context, in *struct {
	DomainPath
	DNS bool `query:"dns" default:"true" doc:"look up the published DNS records"`
}) (*body[wire.DKIM], error) {
	login, domain, err := s.signsFor(in.Domain)
	if err != nil {
		return nil, err
	}
	return s.dkimOut(ctx, login, domain, in.DNS)
}

func (s *Server) dkimOut(ctx context.Context, login mail.Login, domain mail.Domain, dns bool) (*body[wire.DKIM], error) {
	keys, err := s.deps.Node.Relay().DKIM(login, domain)
	if err != nil {
		return nil, err
	}
	out := wire.DKIM{Domain: domain, Account: login, Keys: []wire.DKIMKey{}}
	if keys == nil {
		return &body[wire.DKIM]{out}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.config().ProbeTimeout)
	defer cancel()
	for i := range keys.Keys {
		k := &keys.Keys[i]
		one := wire.DKIMKey{Selector: k.Selector, State: "signs", Added: k.Added.Std(), By: k.By, Forced: k.Forced}
		switch {
		case k.Until != 0:
			one.State, one.Until = "old", k.Until.Std()
		case k.Live == 0:
			one.State = "waits"
		}
		if k.Live != 0 {
			one.Signs = k.Live.Std()
		}
		all, err := dnsrecords.Of(domain, k)
		if err != nil {
			return nil, &mail.Error{Kind: mail.Broken, Err: err}
		}
		for _, r := range all {
			rec := wire.TXTRecord{Name: r.Name, Text: r.Text, Pieces: dnsrecords.Pieces(r.Text), Zone: r.Zone()}
			if dns {
				state, found := r.Live(ctx, s.deps.Host.DNS)
				rec.Live, rec.Found = string(state), found
			}
			one.Records = append(one.Records, rec)
		}
		out.Keys = append(out.Keys, one)
	}
	return &body[wire.DKIM]{out}, nil
}

func (s *Server) addDKIM(ctx context.Context, in *struct {
	DomainPath
	Body wire.AddDKIM
}) (*body[wire.DKIM], error) {
	login, domain, err := s.signsFor(in.Domain)
	if err != nil {
		return nil, err
	}
	c := relay.PutDKIM{Login: login, Domain: domain, By: callerOf(ctx).Name}
	if c.RSA, err = dnsrecords.NewRSA(); err == nil && in.Body.Ed25519 {
		c.Ed25519, err = dnsrecords.NewEd25519(host.Bytes(s.deps.Host.Rand("dkim")))
	}
	if err != nil {
		return nil, err
	}
	if _, err := s.deps.Node.PutDKIM(ctx, c); err != nil {
		return nil, err
	}
	return s.dkimOut(ctx, login, domain, false)
}

func (s *Server) signDKIM(ctx context.Context, in *struct {
	SelectorPath
	Body wire.SignDKIM
}) (*struct{}, error) {
	login, domain, err := s.signsFor(in.Domain)
	if err != nil {
		return nil, err
	}
	c := relay.ChangeDKIM{Login: login, Domain: domain, Selector: in.Selector, Forced: in.Body.Force, By: callerOf(ctx).Name}
	if !in.Body.Force {
		if c.RSA, err = s.published(ctx, login, domain, in.Selector); err != nil {
			return nil, err
		}
	}
	return nil, s.deps.Node.ChangeDKIM(ctx, c)
}

// published makes sure that the records of a key are in DNS, and says which key that is.
func (s *Server) published(ctx context.Context, login mail.Login, domain mail.Domain, selector string) ([]byte, error) {
	keys, err := s.deps.Node.Relay().DKIM(login, domain)
	if err != nil || keys == nil {
		return nil, err // the command says that there is none
	}
	ctx, cancel := context.WithTimeout(ctx, s.config().ProbeTimeout)
	defer cancel()
	for i := range keys.Keys {
		k := &keys.Keys[i]
		if k.Selector != selector {
			continue
		}
		all, err := dnsrecords.Of(domain, k)
		if err != nil {
			return nil, &mail.Error{Kind: mail.Broken, Err: err}
		}
		for _, r := range all {
			if state, found := r.Live(ctx, s.deps.Host.DNS); state != dnsrecords.Right {
				return nil, mail.Fail(mail.Conflict, fmt.Sprintf("%s; publish the record first, or use --force to activate the key anyway", found))
			}
		}
		return k.KnownBy(), nil
	}
	return nil, nil
}

func (s *Server) removeDKIM(ctx context.Context, in *SelectorPath) (*struct{}, error) {
	login, domain, err := s.signsFor(in.Domain)
	if err != nil {
		return nil, err
	}
	c := relay.ChangeDKIM{Login: login, Domain: domain, Selector: in.Selector, Remove: true, By: callerOf(ctx).Name}
	if in.Selector == allKeys {
		c.Selector = ""
	}
	return nil, s.deps.Node.ChangeDKIM(ctx, c)
}

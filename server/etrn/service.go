// Package etrn lets customers ask for their mail by SMTP: with ETRN, with a message to themselves,
// or over a connection that they have made (ATRN). It knows who may ask, and for which domains;
// the mail itself goes as it always does, by delivery.
package etrn

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Queue makes queues due; cluster.Node does.
type Queue interface {
	RequestDelivery(ctx context.Context, c spool.RequestDelivery) (spool.RequestResult, error)
}

// QueueReader are the queues as this node knows them.
type QueueReader interface {
	Queue(name spool.QueueName) (spool.Queue, bool, error)
}

// PushFunc claims an account's queue for a connection that its server has made, and gives what pushes the
// mail of some domains over it; nil: of all. delivery.Pusher.Turn is one.
type PushFunc func(ctx context.Context, login mail.Login, domains []mail.Domain) (func(c net.Conn, stop <-chan struct{}), error)

// Deps are what a Desk works with.
type Deps struct {
	Directory directory.Reader
	Relay     relay.Reader
	Spool     QueueReader
	Queue     Queue
	Push      PushFunc
	Log       *slog.Logger
	Metrics   *metric.Registry
}

// Service is a node's. Make it with New.
type Service struct {
	Deps
	requests *prometheus.CounterVec
}

// New makes a desk.
func New(deps Deps) *Service {
	return &Service{deps, deps.Metrics.CounterVec("turn_asked_total", "ETRN and ATRN requests, by cause and result.", "cause", "result")}
}

// AccountByAddress says whose a client is by its address alone: that of an account, or of one of its
// registered servers. Empty: nobody's.
func (s *Service) AccountByAddress(a netip.Addr) (mail.Login, error) {
	a = a.WithZone("").Unmap()
	login, err := s.Directory.ByAddress(a)
	if err != nil || login != "" {
		return login, err
	}
	client, _, err := s.Relay.ByAddress(a)
	return client.Login, err
}

// ETRN lets an account's mail be pushed to its server because it asks for one of its domains
// (RFC 1985), and says how many messages are waiting. That is all mail of the account: fetchmail
// asks for no more domains when it hears that there is nothing for one. "@" in front of the name
// stands for the domains below it. An error is a *mail.Error: Invalid, Denied where the domain is
// not the account's, or Conflict where the provider holds the mail.
func (s *Service) ETRN(ctx context.Context, login mail.Login, name string) (waiting int64, err error) {
	if _, err := s.Domains(login, name); err != nil {
		return 0, err
	}
	return s.requestDelivery(ctx, login, spool.CauseETRN)
}

// Wake lets the mail of an account be pushed because it has sent a message to itself (B7). While its
// server answers, that message alone does it.
func (s *Service) Wake(ctx context.Context, login mail.Login) {
	if q, _, err := s.Spool.Queue(spool.AccountQueue(login)); err == nil && !q.Failing {
		return
	}
	s.requestDelivery(ctx, login, spool.CauseWakeup)
}

// maxATRNDomains bounds what one ATRN asks for.
const maxATRNDomains = 100

// ATRN is Push for the domains that a customer has named, with commas between them (RFC 2645).
// An error is Denied if one of them is not his.
func (s *Service) ATRN(ctx context.Context, login mail.Login, names string) (func(c net.Conn, stop <-chan struct{}), error) {
	var domains []mail.Domain
	if names != "" {
		requested := strings.Split(names, ",")
		if len(requested) > maxATRNDomains {
			return nil, mail.Fail(mail.Invalid, "too many domains; use ATRN without arguments for all domains")
		}
		for _, name := range requested {
			matched, err := s.Domains(login, strings.TrimSpace(name))
			if mail.KindOf(err) == mail.Denied {
				return nil, mail.Fail(mail.Denied, name+": "+err.Error())
			}
			if err != nil {
				return nil, err
			}
			domains = append(domains, matched...)
		}
	}
	push, err := s.Push(ctx, login, domains)
	result := "started"
	switch mail.KindOf(err) {
	case mail.NotFound:
		result = "nothing"
	case mail.Conflict:
		result = "held"
	}
	s.recordRequest(login, spool.CauseATRN, result, err)
	return push, err
}

func (s *Service) requestDelivery(ctx context.Context, login mail.Login, cause spool.Cause) (waiting int64, err error) {
	res, err := s.Queue.RequestDelivery(ctx, spool.RequestDelivery{Queue: spool.AccountQueue(login), Cause: cause})
	result := "started"
	switch {
	case res.Coalesced:
		result = "joined"
	case res.Denial == spool.AlreadyClaimed:
		result = "at_work"
	case res.Denial == spool.Empty:
		result = "nothing"
	case res.Denial == spool.Held:
		result = "held"
		err = mail.Fail(mail.Conflict, "the provider has put delivery on hold")
	}
	s.recordRequest(login, cause, result, err)
	return res.Messages, err
}

func (s *Service) recordRequest(login mail.Login, cause spool.Cause, result string, err error) {
	log := s.Log.With("account", string(login), "cause", cause.String())
	if err != nil && result != "held" && result != "nothing" {
		result = "failed"
		log.Error("cannot start on-demand delivery", "error", err)
	} else {
		log.Info("on-demand delivery requested", "result", result)
	}
	s.requests.WithLabelValues(cause.String(), result).Inc()
}

// Domains are those of an account that a name stands for: the domain itself, or the one in which a
// host of that name is, for mail programs give their host's name where nobody has set a domain.
func (s *Service) Domains(login mail.Login, name string) ([]mail.Domain, error) {
	name, subdomains := strings.CutPrefix(name, "@")
	domain, err := mail.ParseDomain(name)
	if err != nil {
		return nil, mail.Fail(mail.Invalid, err.Error())
	}
	var out []mail.Domain
	if subdomains {
		all, err := s.Directory.DomainsOf(login)
		if err != nil {
			return nil, err
		}
		for _, owned := range all {
			if owned.Name == domain || strings.HasSuffix(string(owned.Name), "."+string(domain)) {
				out = append(out, owned.Name)
			}
		}
	} else if out, err = s.enclosingDomain(login, domain); err != nil {
		return nil, err
	}
	if len(out) == 0 {
		return nil, mail.Fail(mail.Denied, "not a domain of account "+string(login))
	}
	return out, nil
}

// enclosingDomain is the customer's domain that a name is, or is in.
func (s *Service) enclosingDomain(login mail.Login, name mail.Domain) ([]mail.Domain, error) {
	for more := true; more; {
		record, err := s.Directory.Domain(name)
		if err != nil {
			return nil, err
		}
		if record != nil {
			if record.Login != login {
				return nil, nil
			}
			return []mail.Domain{name}, nil
		}
		var rest string
		_, rest, more = strings.Cut(string(name), ".")
		name = mail.Domain(rest)
	}
	return nil, nil
}

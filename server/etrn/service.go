// Package etrn lets customers request delivery of their queued mail over SMTP: with ETRN, with a wake-up
// message, or over their own connection with ATRN. [Service] authorizes requests and resolves their domains.
// Package delivery sends the mail.
package etrn

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/internal/limit"
	"bsmtpd/internal/metric"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// Queue makes queues due for delivery. cluster.Node implements it.
type Queue interface {
	RequestDelivery(ctx context.Context, c spool.RequestDelivery) (spool.RequestResult, error)
}

// QueueReader reads queue records from this node's state store.
type QueueReader interface {
	Queue(name spool.QueueName) (spool.Queue, bool, error)
}

// PushFunc claims an account's queue for ATRN. It returns a function that delivers the mail for domains, or all
// mail if domains is nil, over the customer's connection. delivery.Scheduler.ClaimATRN is a PushFunc.
type PushFunc func(ctx context.Context, login mail.Login, domains []mail.Domain) (func(c net.Conn, stop <-chan struct{}), error)

// Deps holds the dependencies of a Service.
type Deps struct {
	Directory directory.Reader
	Relay     relay.Reader
	Spool     QueueReader
	Queue     Queue
	Push      PushFunc
	Now       func() time.Time
	Log       *slog.Logger
	Metrics   *metric.Registry
}

// Service handles on-demand delivery requests. Each node has one, created with New.
type Service struct {
	Deps
	requests *prometheus.CounterVec
	wakeups  limit.Buckets[mail.Login]
}

// New returns a Service and registers its metrics.
func New(deps Deps) *Service {
	return &Service{Deps: deps, requests: deps.Metrics.CounterVec("etrn_requests_total", "ETRN and ATRN requests, by cause and result.", "cause", "result")}
}

// AccountByAddress returns the account that has the IP address a, either as its own or as a registered relay
// server. It returns "" if there is none.
func (s *Service) AccountByAddress(a netip.Addr) (mail.Login, error) {
	a = a.WithZone("").Unmap()
	login, err := s.Directory.ByAddress(a)
	if err != nil || login != "" {
		return login, err
	}
	client, _, err := s.Relay.ByAddress(a)
	return client.Login, err
}

// ETRN triggers delivery of an account's queue if name matches one of its domains (RFC 1985), and returns the
// number of waiting messages. A leading "@" also matches subdomains. The request covers all of the account's mail,
// because fetchmail requests no further domains once one is reported empty.
//
// Errors are *mail.Error: Invalid for a malformed name, Denied if the domain is not the account's, or Conflict if
// the provider has put the mail on hold.
func (s *Service) ETRN(ctx context.Context, login mail.Login, name string) (waiting int64, err error) {
	if err := s.checkRequester(login); err != nil {
		return 0, err
	}
	if _, err := s.Domains(login, name); err != nil {
		return 0, err
	}
	return s.requestDelivery(ctx, login, spool.CauseETRN)
}

// checkRequester returns an error unless login is an account that is open in this cluster.
func (s *Service) checkRequester(login mail.Login) error {
	if a, _ := s.Directory.Account(login); a != nil && a.IsMailbox() { // a damaged record does not block delivery
		return mail.Failf(mail.Denied, "mailbox %s has no queue; fetch its mail with IMAP or POP3", a.PrimaryAddress())
	}
	return s.Directory.CheckOpen(login)
}

// maxATRNDomains is the maximum number of domains in one ATRN command.
const maxATRNDomains = 100

// ATRN calls Push for the comma-separated domains in names, or for all domains if names is empty (RFC 2645). It
// returns mail.Denied if any of them does not belong to the account.
func (s *Service) ATRN(ctx context.Context, login mail.Login, names string) (func(c net.Conn, stop <-chan struct{}), error) {
	if err := s.checkRequester(login); err != nil {
		return nil, err
	}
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

// Domains returns the account's domains that match name. "@domain" matches the domain and its subdomains. Any other
// name matches itself or the closest enclosing domain, because clients send their host name if no domain is
// configured.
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
		if parent, err := s.Directory.DomainFor(domain); err == nil && parent != nil && parent.Name != domain && parent.Login == login {
			out = append(out, parent.Name)
		}
	} else if out, err = s.enclosingDomain(login, domain); err != nil {
		return nil, err
	}
	if len(out) == 0 {
		return nil, mail.Fail(mail.Denied, "not a domain of account "+string(login))
	}
	return out, nil
}

// enclosingDomain returns the closest hosted domain that equals or contains name, or nil if there is none or it
// belongs to another account.
func (s *Service) enclosingDomain(login mail.Login, name mail.Domain) ([]mail.Domain, error) {
	for more := true; more; {
		record, err := s.Directory.DomainFor(name)
		if err != nil {
			return nil, err
		}
		if record != nil {
			if record.Login != login {
				return nil, nil
			}
			return []mail.Domain{record.Name}, nil
		}
		var rest string
		_, rest, more = strings.Cut(string(name), ".")
		name = mail.Domain(rest)
	}
	return nil, nil
}

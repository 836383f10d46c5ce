package smtpd

import (
	"context"
	"errors"
	"fmt"
	"net/netip"

	"bsmtpd/mail"
	"bsmtpd/server/smtpd/strict"
	"bsmtpd/spool"
)

// ODMRConfig configures the listeners on which customers fetch mail with ATRN (RFC 2645). It is the "relay.odmr"
// section of the configuration.
type ODMRConfig struct {
	Listen    []string `key:"listen" default:"" doc:"Listen addresses (host:port) for ODMR (ATRN), usually port 366. Customer servers that cannot accept connections log in here and receive their mail over the same connection. Empty: disabled."`
	ListenTLS []string `key:"listen_tls" default:"" doc:"Listen addresses (host:port) for ODMR with implicit TLS. fetchmail does not support STARTTLS for ODMR, so it needs this for encryption."`
	Public    []string `key:"public" default:"" doc:"Public HOST:PORT at which customers reach odmr.listen. See relay.public."`
}

// Check reports all invalid settings, each with its configuration key.
func (c ODMRConfig) Check() error {
	var errs []error
	check := func(key string, addresses []string) {
		if len(addresses) > 0 {
			checkListen(addresses, func(_, format string, args ...any) { errs = append(errs, fmt.Errorf(key+": "+format, args...)) })
		}
	}
	check("odmr.listen", c.Listen)
	check("odmr.listen_tls", c.ListenTLS)
	checkPublic(c.Public, func(key, format string, args ...any) {
		errs = append(errs, fmt.Errorf("odmr."+key+": "+format, args...))
	})
	return errors.Join(errs...)
}

// AddODMR adds the ODMR listeners, which use the relay's certificate. Call it before Listen.
func (s *Server) AddODMR(cfg ODMRConfig, relay RelayConfig) error {
	merged := relay.overlay(s.sharedSettings().Config)
	for _, l := range []*listener{{addresses: cfg.Listen}, {addresses: cfg.ListenTLS, implicitTLS: true}} {
		if len(l.addresses) == 0 {
			continue
		}
		l.name, l.handler, l.allowAuth, l.auth = "relay.odmr", odmrHandler{}, true, s.deps.ODMRAuth
		l.legacyTLS = relay.LegacyTLS
		l.extensions, l.commands = []string{"ATRN"}, map[string]commandFunc{"ATRN": (*session).atrn}
		if err := s.addListener(l, merged); err != nil {
			return err
		}
	}
	return nil
}

// odmrHandler is the policy of an ODMR listener. It accepts no mail.
type odmrHandler struct{}

var _ handler = odmrHandler{}

func (odmrHandler) connect(netip.Addr) error { return nil }

func (odmrHandler) mail(*session, *mail.Envelope) error {
	return syntaxError(502, 1, "this port is only for fetching mail; log in and send ATRN")
}

func (odmrHandler) rcpt(*session, mail.Address) (spool.QueueName, error) { return "", errMailOnODMR }

func (odmrHandler) data(*session) (routedMessage, error) { return routedMessage{}, errMailOnODMR }

var errMailOnODMR = errors.New("unexpected message on an ODMR listener")

// atrn handles the ATRN command. After the 250 reply the roles are reversed, and the client receives the mail for
// its domains. Of the failure codes in RFC 2645 section 5.2, fetchmail treats only 453 as harmless.
func (s *session) atrn(arg []byte) (strict.Response, bool) {
	switch {
	case s.authClient == nil:
		return s.rejectCommand(reject(reasonAuth, 530, mail.Status{5, 7, 0}, "authentication required"))
	case s.authClient.Server != "":
		return s.rejectCommand(reject(reasonAuth, 450, mail.Status{}, fmt.Sprintf("%s may send mail but not fetch it; log in as %s", s.authClient, s.authClient.Login)))
	case s.srv.deps.OnDemand == nil:
		return s.rejectCommand(syntaxError(502, 1, "ATRN not available"))
	}
	ctx, cancel := context.WithTimeout(s.srv.checkCtx, s.cfg.EnqueueTimeout)
	defer cancel()
	push, err := s.srv.deps.OnDemand.ATRN(ctx, s.authClient.Login, string(arg))
	if err != nil {
		return s.rejectCommand(atrnRejection(err))
	}
	s.slot.MarkBusy() // prevent eviction during delivery
	return strict.Response{Code: 250, Text: "ok, now reversing the connection", ATRN: push}, true
}

func atrnRejection(err error) *rejection {
	switch mail.KindOf(err) {
	case mail.NotFound:
		return reject(reasonNoMail, 453, mail.Status{}, "you have no mail")
	case mail.Invalid:
		return syntaxError(501, 4, causeText(err))
	case mail.Denied, mail.Conflict, mail.Limit:
		return reject(reasonUnavailable, 450, mail.Status{}, causeText(err))
	}
	return reject(reasonUnavailable, 451, mail.Status{}, "unable to process ATRN request now; try again later").withDetail("%v", err)
}

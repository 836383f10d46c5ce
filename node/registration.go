package node

import (
	"context"
	"net"
	"net/netip"
	"slices"

	"bsmtpd/account/auth/pwhash"
	"bsmtpd/account/relay/registration"
	"bsmtpd/api/sending"
	"bsmtpd/cluster/machine"
	"bsmtpd/delivery/notice"
	"bsmtpd/server/smtpd"
	"bsmtpd/spool"
)

// serverRegistrar proposes the commands that register customers' sending servers, each with its notice.
type serverRegistrar struct{ *Node }

var (
	_ sending.Registrar     = serverRegistrar{}
	_ smtpd.AddressVerifier = serverRegistrar{}
)

// Add implements sending.Registrar.
func (s serverRegistrar) Add(ctx context.Context, add registration.Add, hash pwhash.Hash) error {
	c := machine.AddServer{Add: add, Hash: hash}
	var body []byte
	if a, err := netip.ParseAddr(add.Name); err == nil {
		c.Notice, body = s.compose(notice.ServerNotice{Event: notice.ServerRequested, Login: add.Login, Address: a, Quote: add.Note})
	}
	return s.cluster.AddServer(ctx, c, body)
}

// Decide implements sending.Registrar.
func (s serverRegistrar) Decide(ctx context.Context, d registration.Decide) error {
	event := notice.ServerRefused
	if d.Approve {
		event = notice.ServerApproved
	}
	message, body := s.compose(notice.ServerNotice{Event: event, Login: d.Login, Address: d.Address, Quote: d.Reason})
	return s.cluster.DecideServer(ctx, machine.DecideServer{Decide: d, Notice: message}, body)
}

// CodeServer implements sending.Registrar. It prefers a port without implicit TLS, which every tool can use. Ports
// that are shared with the MX accept no codes.
func (s serverRegistrar) CodeServer() (hostPort string, implicitTLS bool) {
	applied := s.appliedConfig.Load()
	c := &applied.Relay
	isMX := func(listen string) bool { return slices.Contains(applied.SMTPD.Listen, listen) }
	listeners := slices.DeleteFunc(slices.Concat(c.Listen, c.ListenTLS), isMX)
	if !c.VerificationCodes || len(listeners) == 0 {
		return "", false
	}
	port := func(hostPort string) string {
		_, p, _ := net.SplitHostPort(hostPort) // the configuration has been checked
		return p
	}
	hasPort := func(list []string, hostPort string) bool {
		return slices.ContainsFunc(list, func(l string) bool { return port(l) == port(hostPort) })
	}
	usesTLS := func(hostPort string) bool { return port(hostPort) == "465" || hasPort(c.ListenTLS, hostPort) }
	servers := slices.DeleteFunc(slices.Clone(c.Public), func(public string) bool { // a load balancer may map the ports
		return slices.ContainsFunc(c.Listen, isMX) && !hasPort(listeners, public) && (port(public) == "25" || hasPort(c.Listen, public))
	})
	if len(servers) == 0 {
		for _, listen := range listeners {
			if a, err := netip.ParseAddrPort(listen); err != nil || !a.Addr().IsLoopback() {
				servers = append(servers, net.JoinHostPort(s.hostname, port(listen)))
			}
		}
	}
	if len(servers) == 0 { // the relay has only loopback listeners, as in a trial installation
		servers = listeners
	}
	i := max(0, slices.IndexFunc(servers, func(hostPort string) bool { return !usesTLS(hostPort) }))
	return servers[i], usesTLS(servers[i])
}

// AwaitsCode implements smtpd.AddressVerifier.
func (s serverRegistrar) AwaitsCode(client netip.Addr) (bool, error) {
	q, err := s.findPending(client, func(q *registration.Request) bool { return q.HasCode(s.cluster.Now()) })
	return q != nil, err
}

// FindRequest implements smtpd.AddressVerifier.
func (s serverRegistrar) FindRequest(client netip.Addr, code string) (*registration.Request, error) {
	return s.findPending(client, func(q *registration.Request) bool { return q.MatchesCode(code, s.cluster.Now()) })
}

// findPending returns the first matching request for an address, or nil. It finds none if codes are disabled.
func (s serverRegistrar) findPending(a netip.Addr, match func(*registration.Request) bool) (found *registration.Request, err error) {
	if !s.appliedConfig.Load().Relay.VerificationCodes {
		return nil, nil
	}
	for q := range (registration.Reader{R: s.cluster.Relay().R}).PendingFor(a, s.cluster.Now(), &err) {
		if match(&q) {
			return &q, nil
		}
	}
	return nil, err
}

// Verify implements smtpd.AddressVerifier.
func (s serverRegistrar) Verify(ctx context.Context, q *registration.Request) error {
	message, body := s.compose(notice.ServerNotice{Event: notice.ServerVerified, Login: q.Login, Address: q.Address})
	verify := registration.Verify{Login: q.Login, Address: q.Address, Code: q.Code, MaxServers: s.outbound.MaxServers()}
	err := s.cluster.VerifyServer(ctx, machine.VerifyServer{Verify: verify, Notice: message}, body)
	if err == nil {
		s.log.Info("sending server registered by one-time code", "account", q.Login, "server", q.Address)
	}
	return err
}

// compose returns a notice and its message. After an error it returns a notice without targets, because the portal
// and the audit log show the same information.
func (s serverRegistrar) compose(n notice.ServerNotice) (spool.Enqueue, []byte) {
	message, body, err := s.composer().ServerRequest(n)
	if err != nil {
		s.log.Error("cannot compose sending server notification; please report this bug", "account", n.Login, "error", err)
	}
	return message, body
}

package migrate

import (
	"cmp"
	"context"
	"net/netip"

	"bsmtpd/account/directory"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// serverAddresses are the IP addresses of a server's accounts.
type serverAddresses struct {
	sendingServers map[netip.Addr]wire.RelayServer // excludes servers verified only by a one-time code
	fixedAddresses map[netip.Addr]mail.Login
	relayNetworks  map[netip.Prefix]mail.Login
	identifiable   map[mail.Login]bool // the accounts with a fixed address, sending server or sending account
}

// loadAddresses reads the accounts' IP addresses. Sending servers need a request each, so it reads only those of the
// selected accounts.
func (s *Server) loadAddresses(ctx context.Context, selected func(mail.Login) bool) error {
	s.serverAddresses = serverAddresses{map[netip.Addr]wire.RelayServer{}, map[netip.Addr]mail.Login{},
		map[netip.Prefix]mail.Login{}, map[mail.Login]bool{}}
	for login, a := range s.accounts {
		for _, text := range a.Addresses {
			addr, _ := netip.ParseAddr(text) // the server has validated it
			s.fixedAddresses[addr] = login
			s.identifiable[login] = true
		}
		networks, _ := directory.ParseRelayNetworks(a.RelayNetworks)
		for _, network := range networks {
			s.relayNetworks[network] = login
		}
		if s.client == nil || !selected(login) {
			continue
		}
		for server, err := range s.client.RelayServers(ctx, login, client.Page{}) {
			if err != nil {
				return err
			}
			if server.Added.IsZero() {
				continue
			}
			s.identifiable[login] = true
			if addr, err := netip.ParseAddr(server.Server); err == nil && !server.ByCode {
				s.sendingServers[addr] = server
			}
		}
	}
	return nil
}

func isSharedAccount(login mail.Login) bool {
	return login == hostsLogin || login == networksLogin
}

// ownerOf returns the account to which an operator has given an address, or "". The relay networks of the shared
// accounts do not count.
func (s *serverAddresses) ownerOf(addr netip.Addr) mail.Login {
	owner := cmp.Or(s.sendingServers[addr].Account, s.fixedAddresses[addr])
	for bits := addr.BitLen(); bits > 0 && owner == ""; bits-- {
		if login := s.relayNetworks[netip.PrefixFrom(addr, bits).Masked()]; !isSharedAccount(login) {
			owner = login
		}
	}
	return owner
}

// sharedAccountOf returns the shared account that has exactly this address as a relay network, or "".
func (s *serverAddresses) sharedAccountOf(addr netip.Addr) mail.Login {
	if login := s.relayNetworks[hostPrefix(addr)]; isSharedAccount(login) {
		return login
	}
	return ""
}

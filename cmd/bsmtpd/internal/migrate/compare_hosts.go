package migrate

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/mail/nexthop"
)

// serverNote marks the sending servers that a migration has added. It is stored, and must not change.
const serverNote = "from mynetworks in Postfix"

func isMigrated(s wire.RelayServer) bool { return s.Note == serverNote } //textmatch: a fixed marker

// foreignSenderEffect describes what happens to a relay client's mail from a domain that it may not send as.
const foreignSenderEffect = "the envelope sender of such mail is rewritten"

func hostPrefix(addr netip.Addr) netip.Prefix { return netip.PrefixFrom(addr, addr.BitLen()) }

func serverObject(addr netip.Addr) string { return "server " + addr.String() }

// compareSendingServers registers the customers' hosts in mynetworks.
func (c *Changes) compareSendingServers() {
	at := c.plan.config.Position("mynetworks")
	for _, addr := range slices.SortedFunc(maps.Keys(c.plan.SendingServers), netip.Addr.Compare) {
		login := c.plan.SendingServers[addr]
		object := serverObject(addr)
		switch shared := c.server.sharedAccountOf(addr); {
		case c.server.sendingServers[addr].Account != "":
			continue
		case !c.hasAccount(login):
			c.note(Keep, object, at, "it may not relay, because account %s is not added", login)
			continue
		case c.wasRemoved("server/"+addr.String(), object, at):
			continue
		case shared == "":
			c.note(Add, object, at, "account %s", login)
		case !c.mayReplace(object, at, "account", string(shared), string(login)):
			continue
		}
		c.sendingServers = append(c.sendingServers, addr)
	}
	if len(c.sendingServers) > 0 {
		c.plan.config.Notef(at, "mynetworks: each server in this plan relays and uses ETRN as its account, within that account's limits, "+
			"and can no longer send as other hosted domains (%s); to allow some, run: bsmtpd account set LOGIN --send-as DOMAIN,...",
			foreignSenderEffect)
	}
}

// putSendingServers registers the customers' hosts. Two accounts cannot have the same address, so a host first leaves
// its shared account. It returns there if the registration fails.
func (c *Changes) putSendingServers(ctx context.Context) error {
	cl := c.server.client
	for _, addr := range c.sendingServers {
		shared := c.server.sharedAccountOf(addr)
		network := []string{hostPrefix(addr).String()}
		if shared != "" {
			if _, err := cl.SetAccount(ctx, shared, wire.AccountPatch{RemoveRelayNetworks: network}); err != nil {
				return err
			}
		}
		refusal := cl.PutRelayServer(ctx, c.plan.SendingServers[addr], addr.String(), serverNote)
		if refusal != nil && shared != "" {
			if _, err := cl.SetAccount(context.WithoutCancel(ctx), shared, wire.AccountPatch{AddRelayNetworks: network}); err != nil {
				return errors.Join(refusal, err)
			}
		}
		object := serverObject(addr)
		what := object + " is not registered, so it cannot relay as its customer"
		if err := c.reportRefusal(refusal, c.plan.config.Position("mynetworks"), object, what); err != nil {
			return err
		}
	}
	return nil
}

// reportSharedHosts reports the single hosts that relay as account mynetworks after this run, which adds some.
func (c *Changes) reportSharedHosts(added []string) {
	for _, host := range c.plan.Hosts {
		if c.server.sharedAccountOf(host.Addr()) != hostsLogin && !slices.Contains(added, host.String()) {
			continue
		}
		c.plan.config.Notef(c.plan.config.Position("mynetworks"), "mynetworks: %s relays as account %s, because %s; it cannot use ETRN, "+
			"and its mail is in no customer's history; to give it to a customer, run %s",
			host.Addr(), hostsLogin, c.plan.hostRoutes[host.Addr()].whyShared(), adviseServer("LOGIN", host.Addr(), hostsLogin))
	}
}

// adviseServer returns the commands that register a sending server. shared is the account that it must leave, or "".
func adviseServer(login mail.Login, addr netip.Addr, shared mail.Login) string {
	add := fmt.Sprintf(`"bsmtpd relay server add %s %s"`, login, addr)
	if shared == "" {
		return add
	}
	return fmt.Sprintf(`"bsmtpd account set %s --remove-relay-network %s" and %s`, shared, addr, add)
}

// reportETRN reports the customers who could ask Postfix for their mail, and whom bsmtpd cannot identify.
func (c *Changes) reportETRN() {
	cfg := c.plan.config
	if cfg.Value("fast_flush_domains") == "" {
		return
	}
	lacksRoute := c.accountsLackingRoutes()
	done := map[mail.Login]bool{}
	for _, addr := range c.sendingServers {
		done[c.plan.SendingServers[addr]] = true
	}
	for _, d := range c.plan.Domains {
		isFlushed := d.class == classRelay
		if cfg.IsSet("fast_flush_domains") && len(d.nextHops) > 0 {
			isFlushed = true
		}
		if !isFlushed || done[d.Login] || c.server.identifiable[d.Login] || !c.hasAccount(d.Login) {
			continue
		}
		done[d.Login] = true
		cfg.Notef(d.Source, "ETRN for %s needs a login or an IP address of account %s; if the customer uses it, run %s",
			d.Name, d.Login, c.adviseETRN(d.Login, d.Route, lacksRoute[d.Login]))
	}
}

// accountsLackingRoutes returns the accounts that have a planned or existing push domain without a route of its own.
func (c *Changes) accountsLackingRoutes() map[mail.Login]bool {
	accounts := map[mail.Login]bool{}
	for _, d := range c.plan.Domains {
		hasRoute := d.Route.Host != "" && d.Route != waitingRoute
		if d.Kind == directory.KindPush && !hasRoute {
			accounts[d.Login] = true
		}
	}
	for _, d := range c.server.domains {
		if kind, _ := directory.ParseKind(d.Kind); kind == directory.KindPush && d.Route == "" {
			accounts[d.Login] = true
		}
	}
	return accounts
}

// adviseETRN returns the commands that let the server at a customer's route use ETRN. They do not let an address relay
// that could not before. An account that lacks a route gets no fixed address, which would become that route.
func (c *Changes) adviseETRN(login mail.Login, route nexthop.Route, lacksRoute bool) string {
	byLogin := fmt.Sprintf(`"bsmtpd relay server add %s --name etrn" and give them that login, `+
		"which needs the submission port and may also relay", login)
	addr, _ := netip.ParseAddr(route.Host) // the zero address has no customer
	switch shared := c.server.sharedAccountOf(addr); {
	case c.plan.hostRoutes[addr].customer() != login, addr.IsLoopback(), c.server.ownerOf(addr) != "":
		return byLogin
	case shared == "" && slices.Contains(c.plan.Networks, hostPrefix(addr)):
		return adviseServer(login, addr, networksLogin)
	case shared != "", slices.ContainsFunc(c.plan.Networks, hostPrefix(addr).Overlaps):
		return adviseServer(login, addr, shared)
	case lacksRoute:
		return byLogin
	}
	return fmt.Sprintf(`"bsmtpd account set %s --add-address %s"`, login, addr)
}

package migrate

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/cmd/bsmtpd/internal/postfix"
	"bsmtpd/host"
	"bsmtpd/mail"
)

// planSenderAddresses lets users send as their addresses in the domains that are forwarded as a whole. It reports the
// addresses that users receive mail for, and that belong to another account.
func (p *planner) planSenderAddresses() {
	forwards := p.forwardsByAddress()
	leadingTo := map[string][]string{} // by destination, the addresses and domains that are forwarded only there
	held := map[string]bool{}
	for _, from := range slices.Sorted(maps.Keys(forwards)) {
		if f := forwards[from]; len(f.To) == 1 && !f.Keep {
			leadingTo[f.To[0]] = append(leadingTo[f.To[0]], from)
		}
	}
	for _, a := range p.Accounts {
		for _, address := range a.Addresses {
			held[address] = true
		}
	}
	p.domainSenders = map[string]bool{}
	for _, m := range p.Mailboxes {
		a := p.Accounts[m.Login]
		addresses := slices.Concat(a.Addresses, a.SendAs)
		if a.Owner == "" && a.LoginAddress {
			addresses = append(addresses, p.server.mailboxAddress(m.Login))
		}
		for i := 0; i < len(addresses); i++ {
			local, domain, _ := postfix.SplitAddress(addresses[i])
			for _, from := range slices.Concat(leadingTo[addresses[i]], leadingTo["@"+domain]) {
				address := from
				if strings.HasPrefix(from, "@") {
					address = local + from
				}
				d := p.domainOf(address)
				hasOwnForward := address != from && forwards[address] != nil
				isTaken := hasOwnForward || held[address] || p.server.holders[address] != "" || d.AddressRoutes[address] != nil
				if isTaken || !isMailAddress(address) || mail.Address(address).IsOffice() || slices.Contains(addresses, address) {
					continue
				}
				addresses = append(addresses, address)
				p.addSenderAddress(m.Login, d, address, address != from)
			}
		}
	}
}

// addSenderAddress records an address in d whose mail goes to an account or user mailbox. layout has already dealt with
// the forwards of single addresses within an account.
func (p *planner) addSenderAddress(login mail.Login, d *Domain, address string, byDomainForward bool) {
	switch a := p.Accounts[login]; {
	case p.accountOf(address) != cmp.Or(a.Owner, login):
		a.foreignSenders = append(a.foreignSenders, address)
	case a.Owner == "" || !byDomainForward:
	case len(a.SendAs) < directory.MaxSendAs:
		a.SendAs = append(a.SendAs, address)
		p.domainSenders[address] = true
	default:
		p.cfg.Notef(a.Source, "%s may not send as all of their addresses in %s, because a mailbox has at most %d further senders; "+
			`see "bsmtpd mailbox set --help" for --send-as`, a.Addresses[0], d.Name, directory.MaxSendAs)
	}
}

// reportForeignSenders reports the users who may not send as an address of theirs, because its domain belongs to another
// account. Only an operator may allow that. --send-as replaces a list, so each command has the whole list.
func (c *Changes) reportForeignSenders() {
	logins := slices.Sorted(maps.Keys(c.plan.Accounts))
	ofAccount := map[mail.Login][]string{}
	for _, login := range logins {
		a := c.plan.Accounts[login]
		account := cmp.Or(a.Owner, login)
		ofAccount[account] = append(ofAccount[account], a.foreignSenders...)
	}
	for _, login := range logins {
		a := c.plan.Accounts[login]
		switch {
		case !c.hasAccount(cmp.Or(a.Owner, login)):
		case a.Owner == "":
			c.reportSenders(login, "account set "+string(login), c.server.accounts[login].SendAs, ofAccount[login])
		default:
			c.reportSenders(login, "mailbox set "+host.ShellQuote(a.Addresses[0]), c.sendersOfMailbox(login), a.foreignSenders)
		}
	}
}

// sendersOfMailbox returns the SendAs of a user mailbox after this run.
func (c *Changes) sendersOfMailbox(login mail.Login) []string {
	if senders, isChanged := c.mailboxSenders[login]; isChanged {
		return senders
	}
	return c.server.mailboxes[login].SendAs
}

func (c *Changes) reportSenders(login mail.Login, command string, has, wants []string) {
	missing := slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(wants))), func(address string) bool {
		return (&directory.Account{SendAs: has}).MaySendAs(mail.Address(address), mail.Address(address).Domain())
	})
	if len(missing) == 0 {
		return
	}
	advice := ""
	if all := slices.Concat(has, missing); len(all) <= directory.MaxSendAs {
		advice = fmt.Sprintf(", or run: bsmtpd %s --send-as %s", command, host.ShellQuote(strings.Join(all, ",")))
	}
	a := c.plan.Accounts[login]
	c.plan.config.Notef(a.Source, "%s gets the mail for %s, but may not send from another account's domain; "+
		"give the domains one account with --accounts%s", a.object(login), abbreviate(missing), advice)
}

package migrate

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// compareAccount adds an account or user mailbox, or updates the existing one.
func (c *Changes) compareAccount(ctx context.Context, login mail.Login) error {
	a := c.plan.Accounts[login]
	if c.server.has(login) {
		return c.updateAccount(ctx, login, a)
	}
	object := a.object(login)
	if c.wasRemoved("account/"+string(login), object, a.Source) {
		return nil
	}
	if owner, err := c.server.otherOwner(ctx, login); owner != "" || err != nil {
		c.plan.config.Problemf(a.Source, "account:"+string(login), "%s is not added, because a mailbox of account %s has the login %s; rename the user in the copied files", object, owner, login)
		return err
	}
	quota, _ := c.plan.quotaFor(a, 0)
	detail := fmt.Sprintf("quota %s%s", mail.Size(quota), a.contents())
	switch {
	case a.Owner == "":
		c.records.of(login).Quota, c.records.of(login).LoginAddress = quota, &a.LoginAddress
		if a.Plan != "" {
			detail += ", plan " + string(a.Plan)
		}
	case !c.hasAccount(a.Owner):
		return nil
	default:
		r := mailboxRequest{login: login, Account: a, add: a.request(login)}
		r.add.Quota, r.loginAddress = quota, a.LoginAddress
		c.mailboxSenders[login] = a.SendAs
		c.mailboxes, detail = append(c.mailboxes, r), fmt.Sprintf("account %s, login %s, %s%s", a.Owner, login, detail, describeMailbox(a.Addresses[1:], a.SendAs))
		if a.LoginAddress {
			detail += ", also " + c.server.mailboxAddress(login)
		}
	}
	c.note(Add, object, a.Source, "%s", detail)
	return nil
}

// object returns the Change.Object of an account or user mailbox.
func (a *Account) object(login mail.Login) string {
	if a.Owner != "" {
		return "mailbox " + a.Addresses[0]
	}
	return "account " + string(login)
}

// request returns the request that adds a user mailbox.
func (a *Account) request(login mail.Login) *wire.AddUserMailbox {
	return &wire.AddUserMailbox{Login: login, Address: mail.Address(a.Addresses[0]), Aliases: convertAll[mail.Address](a.Addresses[1:]), SendAs: a.SendAs}
}

// contents describes the mail that is still on the old server.
func (a *Account) contents() (text string) {
	if a.mailbox != nil && a.Owner == "" {
		text = fmt.Sprintf(", mailbox of %s (%s)", a.mailbox.Address, mail.Size(a.MailboxBytes))
	} else if a.MailboxBytes > 0 {
		text = fmt.Sprintf(", %s stored", mail.Size(a.MailboxBytes))
	}
	if a.QueuedBytes > 0 {
		text += fmt.Sprintf(", %s queued", mail.Size(a.QueuedBytes))
	}
	return text
}

func describeMailbox(aliases, sendAs []string) (text string) {
	if len(aliases) > 0 {
		text = ", aliases " + strings.Join(aliases, " ")
	}
	if len(sendAs) > 0 {
		text += ", may send as " + strings.Join(sendAs, " ")
	}
	return text
}

// updateAccount adds what an existing account or user mailbox lacks. It raises the quota if the mail still to come
// would take over half the headroom.
func (c *Changes) updateAccount(ctx context.Context, login mail.Login, a *Account) error {
	object := a.object(login)
	old, isMailbox := c.server.mailboxes[login]
	if isMailbox && !old.Removed.IsZero() {
		c.note(Keep, object, a.Source, "it was removed from bsmtpd; to bring it back, run: bsmtpd mailbox recover %s", old.Address)
		return nil
	}
	if a.Owner != "" {
		c.updateMailbox(login, a, old)
	}
	if a.LoginAddress && !c.server.hasLoginAddress(login) {
		c.records.of(login).LoginAddress = &a.LoginAddress
		c.note(Update, object, a.Source, "add address %s", c.server.mailboxAddress(login))
	}
	if _, pending := c.plan.quotaFor(a, 0); !pending {
		return nil
	}
	info, err := c.server.client.Account(ctx, login)
	if err != nil {
		return err
	}
	if quota, pending := c.plan.quotaFor(a, info.UsedBytes); pending && info.QuotaBytes < quota-c.plan.headroom/2 {
		c.records.of(login).Quota = quota
		c.note(Update, object, a.Source, "quota %s → %s%s", mail.Size(info.QuotaBytes), mail.Size(quota), a.contents())
	}
	return nil
}

// updateMailbox adds the addresses that a user mailbox lacks, because their mail would be rejected. A sender address
// comes with its forward, so that a repeated run does not undo the owner's revocation.
func (c *Changes) updateMailbox(login mail.Login, a *Account, old wire.UserMailbox) {
	object := a.object(login)
	aliases := slices.DeleteFunc(slices.Clone(a.Addresses), func(address string) bool { return c.server.holders[address] != "" })
	var sendAs, withdrawn []string
	for _, address := range without(a.SendAs, old.SendAs) {
		from := address
		if c.plan.domainSenders[address] {
			from = "@" + string(mail.Address(address).Domain())
		}
		isFree := !c.server.removed["forward/"+from] && c.server.holders[address] == ""
		if _, exists := c.server.forwards[from]; !c.overwrite && exists {
			withdrawn = append(withdrawn, address)
		} else if c.overwrite || isFree {
			sendAs = append(sendAs, address)
		}
	}
	if len(withdrawn) > 0 {
		c.note(Keep, object, a.Source, "may not send as %s", strings.Join(withdrawn, " "))
	}
	if len(aliases)+len(sendAs) == 0 {
		return
	}
	c.note(Update, object, a.Source, "add %s", describeMailbox(aliases, sendAs)[len(", "):])
	patch := wire.UserMailboxPatch{AddAliases: convertAll[mail.Address](aliases)}
	if len(sendAs) > 0 {
		patch.SendAs = new(slices.Concat(old.SendAs, sendAs))
		c.mailboxSenders[login] = *patch.SendAs
	}
	c.mailboxes = append(c.mailboxes, mailboxRequest{login: login, Account: a, patch: patch})
}

// reportUnreadMailboxes reports the accounts whose own mailbox will receive mail although it has no password.
func (c *Changes) reportUnreadMailboxes(ctx context.Context) error {
	held, mailFor := map[string]bool{}, map[mail.Login][]string{}
	for _, a := range c.plan.Accounts {
		for _, address := range a.Addresses {
			held[address] = true
		}
	}
	var owners []*Domain // the first domain of each account
	for _, d := range c.plan.Domains {
		if d.Login == "" || d.Kind == directory.KindPush || !c.hasAccount(d.Login) {
			continue
		}
		if m := c.plan.Accounts[d.Login].mailbox; m != nil && !strings.HasPrefix(m.Address, "@") { // its user gets a password
			continue
		}
		if _, seen := mailFor[d.Login]; !seen {
			owners = append(owners, d)
		}
		mailFor[d.Login] = append(mailFor[d.Login], c.ownersAddresses(d, held)...)
	}
	for _, d := range owners {
		hasPassword, err := c.server.hasPassword(ctx, d.Login)
		if err != nil {
			return err
		}
		switch addresses := mailFor[d.Login]; {
		case hasPassword:
		case len(addresses) > 0:
			c.plan.config.Notef(d.Source, "account %s has no password, but its mailbox gets its notices and the mail for %s; run: bsmtpd account password %[1]s", d.Login, strings.Join(addresses, ", "))
		case c.server.accounts[d.Login].Contact == "":
			c.plan.config.Notef(d.Source, "account %s has no password or contact address, so its notices stay unread; run: bsmtpd account set %[1]s --contact ADDRESS", d.Login)
		}
	}
	return nil
}

// ownersAddresses returns the addresses of a domain whose mail goes to its account's own mailbox. held contains the
// planned addresses of user mailboxes.
func (c *Changes) ownersAddresses(d *Domain, held map[string]bool) (addresses []string) {
	goesElsewhere := func(address string) bool {
		_, isForwarded := c.server.forwards[address]
		return isForwarded || held[address] || c.server.holders[address] != "" || d.AddressRoutes[address] != nil ||
			slices.ContainsFunc(d.Forwards, func(f Forward) bool { return f.From == address })
	}
	switch all := "@" + d.Name; {
	case d.Kind == directory.KindCatchAll && !goesElsewhere(all), c.server.forwardsRestToOwner(d):
		return []string{"all other addresses in " + d.Name}
	case goesElsewhere(all):
		return nil
	}
	for _, local := range slices.Concat([]string{"postmaster", "abuse"}, without(d.Addresses, []string{"postmaster", "abuse"})) {
		if address := local + "@" + d.Name; !goesElsewhere(address) {
			addresses = append(addresses, address)
		}
	}
	return addresses
}

// convertAll converts each element of a list to another string type.
func convertAll[To, From ~string](list []From) (out []To) {
	for _, s := range list {
		out = append(out, To(s))
	}
	return out
}

package migrate

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/api/client"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// The further actions of a conversion.
const (
	Convert Action = "convert"
	Remove  Action = "remove"
	Warn    Action = "warning"
)

// Step is one change of a conversion, or something that it leaves alone.
type Step struct {
	Change
	Apply func(context.Context) error // nil for Keep and Warn
}

// ConvertOptions select the accounts of a conversion.
type ConvertOptions struct {
	Include []mail.Login // converted although they may belong to another customer
	Exclude []mail.Login
}

// converter holds the state of PlanConversion.
type converter struct {
	ConvertOptions
	server   *Server
	domain   *Domain
	owner    wire.AccountInfo
	accounts map[mail.Login]*Account // the owner's user mailboxes after the conversion
	steps    []Step
}

// PlanConversion returns the steps that turn the accounts to which a domain's addresses are forwarded into user
// mailboxes of the domain's account. A mailbox gets its addresses before their forwards are changed, so mail reaches
// the same recipients after every step. The caller must stop at the first step that fails.
func PlanConversion(ctx context.Context, cl *client.Client, name mail.Domain, opts ConvertOptions) ([]Step, error) {
	c := &converter{ConvertOptions: opts, accounts: map[mail.Login]*Account{}}
	if err := c.read(ctx, cl, name); err != nil {
		return nil, err
	}
	forwards := map[string]*Forward{}
	for _, from := range slices.Sorted(maps.Keys(c.server.forwards)) {
		old := c.server.forwards[from]
		forwards[from] = &Forward{From: from, To: convertAll[string](old.To), Keep: old.Keep}
		if old.From.Domain() == name && old.Kind != wire.ForwardGroup { // the owner's groups stay as they are
			c.domain.Forwards = append(c.domain.Forwards, *forwards[from])
		}
	}
	before := slices.Clone(c.domain.Forwards)
	for i, f := range before {
		forwards[f.From] = &c.domain.Forwards[i]
	}
	if err := c.chooseAccounts(ctx); err != nil {
		return nil, err
	}
	l := layout{server: c.server, accounts: c.accounts, domains: []*Domain{c.domain}, forwards: forwards}
	l.mayAlias = func(address string, login mail.Login) bool {
		return c.server.mailboxes[login].Disabled == "" && !c.hasRoute(address)
	}
	l.simplify()
	if err := c.warnOfMissingPasswords(ctx); err != nil {
		return nil, err
	}
	c.planMailboxes()
	c.planForwards(before)
	return c.steps, nil
}

// read reads the domain's account with its forwards and mailboxes.
func (c *converter) read(ctx context.Context, cl *client.Client, name mail.Domain) error {
	d, err := cl.Domain(ctx, name)
	if err != nil {
		return err
	}
	if c.owner, err = cl.Account(ctx, d.Login); err != nil {
		return err
	}
	if reason := cmp.Or(c.owner.Inactive, c.owner.Move); reason != "" {
		return fmt.Errorf("account %s is disabled or being moved (%s), which would also affect its new mailboxes; convert %s later", d.Login, reason, name)
	}
	if c.server, err = newServer(ctx, cl); err != nil {
		return err
	}
	c.domain, c.server.accounts[d.Login], c.server.domains[string(name)] = &Domain{Name: string(name), Login: d.Login}, c.owner.Account, d
	if err := c.server.load(ctx, d.Login); err != nil {
		return err
	}
	for login, m := range c.server.mailboxes {
		if m.Removed.IsZero() {
			c.accounts[login] = &Account{Owner: d.Login, Addresses: convertAll[string](append([]mail.Address{m.Address}, m.Aliases...))}
		}
	}
	return nil
}

func (c *converter) hasRoute(address string) bool {
	return slices.ContainsFunc(c.server.domains[c.domain.Name].AddressRoutes, func(r wire.AddressRoute) bool {
		return slices.Contains(r.Addresses, mail.Address(address).Local())
	})
}

// chooseAccounts adds the accounts that can be converted to c.accounts, and a Keep step for each of the others that the
// domain's forwards lead to or are named after.
func (c *converter) chooseAccounts(ctx context.Context) error {
	candidates := map[mail.Login]bool{}
	for _, f := range c.domain.Forwards {
		candidates[directory.DefaultLogin(f.From)] = true
		for _, to := range f.To {
			candidates[c.server.loginAt(to)] = true
		}
	}
	for _, login := range slices.Concat(c.Include, c.Exclude) { // a mistyped exclusion could not be undone
		if !candidates[login] && c.accounts[login] == nil {
			return fmt.Errorf("no address in %s is forwarded to %s", c.domain.Name, c.server.mailboxAddress(login))
		}
	}
	taken := maps.Clone(c.server.holders)
	for _, login := range slices.Sorted(maps.Keys(candidates)) {
		if login == "" || login == c.owner.Login || c.server.has(login) {
			continue
		}
		info, err := c.server.client.Account(ctx, login)
		if mail.KindOf(err) == mail.NotFound {
			continue
		}
		if err != nil {
			return err
		}
		c.server.accounts[login] = info.Account
		f := c.forwardFor(login)
		reason, err := c.whyNot(ctx, &info, f, taken)
		if err != nil {
			return err
		}
		if reason != "" {
			c.add(Keep, "account "+string(login), reason, nil)
		} else {
			c.accounts[login], taken[f.From] = &Account{Owner: c.owner.Login, Addresses: []string{f.From}}, login
		}
	}
	return nil
}

// forwardFor returns the forward whose address an account would get, or nil if there is none: that of the address
// that the account is named after, or else the first with no other destination.
func (c *converter) forwardFor(login mail.Login) *Forward {
	leadsHere := func(to string) bool { return c.server.loginAt(to) == login }
	for _, matches := range []func(Forward) bool{
		func(f Forward) bool { return directory.DefaultLogin(f.From) == login },
		func(f Forward) bool {
			return f.From == string(login)+"@"+c.domain.Name && slices.ContainsFunc(f.To, leadsHere)
		},
		func(f Forward) bool { return isMailAddress(f.From) && len(f.To) == 1 && leadsHere(f.To[0]) },
	} {
		if i := slices.IndexFunc(c.domain.Forwards, matches); i >= 0 {
			return &c.domain.Forwards[i]
		}
	}
	return nil
}

// whyNot returns why an account is not converted to the mailbox for the address of f, or "" if it is. taken contains
// the addresses that other mailboxes have.
func (c *converter) whyNot(ctx context.Context, a *wire.AccountInfo, f *Forward, taken map[string]mail.Login) (string, error) {
	switch {
	case slices.Contains(c.Exclude, a.Login):
		return "it is excluded", nil
	case a.Owner != "":
		return fmt.Sprintf("it is a mailbox of account %s", a.Owner), nil
	case len(a.Domains) > 0 || a.MailboxCount > 0 || a.Allowance != nil:
		return "it has domains or mailboxes of its own", nil
	case len(a.Addresses)+len(a.RelayNetworks)+len(a.RADIUSNames) > 0 || a.Route != "" || *cmp.Or(a.FallbackRoute, new("")) != "":
		return "it has IP addresses, RADIUS names or a route of its own", nil
	case a.Inactive != "" || a.Move != "":
		return "it is disabled or being moved", nil
	case len(a.SendAs) > 0:
		return "it may send as other domains, which a mailbox cannot", nil
	case f == nil || !isMailAddress(f.From):
		return "no address is forwarded to it alone", nil
	case f.Keep:
		return fmt.Sprintf("the forward of %s keeps a copy for account %s, which would stop", f.From, c.owner.Login), nil
	case taken[f.From] != "" || c.hasRoute(f.From):
		return f.From + " already has a mailbox or a route", nil
	}
	for _, err := range c.server.client.RelayServers(ctx, a.Login, client.Page{}) {
		return "it has sending servers or a sending restriction of its own; see: bsmtpd relay server list " + string(a.Login), err
	}
	if slices.Contains(c.Include, a.Login) {
		return "", nil
	}
	doubt, err := c.doubt(ctx, a, f)
	if doubt == "" {
		return "", err
	}
	return fmt.Sprintf("%s; to hand it and its mail to account %s as mailbox %s, add --include %s", doubt, c.owner.Login, f.From, a.Login), err
}

// doubt returns a sign that an account is a customer in its own right or would lose a setting, or "" if there is none.
func (c *converter) doubt(ctx context.Context, a *wire.AccountInfo, f *Forward) (string, error) {
	switch {
	case a.Login != directory.DefaultLogin(f.From):
		return "it is not named after the address, so it may be another customer", nil
	case !slices.ContainsFunc(f.To, func(to string) bool { return c.server.loginAt(to) == a.Login }):
		return "the mail for " + f.From + " goes elsewhere", nil
	case a.Plan == string(directory.PlanPaid) && c.owner.Plan != a.Plan:
		return "it has the paid plan, and account " + string(c.owner.Login) + " does not", nil
	case a.Filtered && !c.owner.Filtered || len(a.Filter) > 0:
		return "it has filter settings of its own, which would no longer apply", nil
	case a.Partner != "" && a.Partner != c.owner.Partner:
		return "partner " + a.Partner + " manages it", nil
	}
	for _, err := range c.server.client.Webhooks(ctx, a.Login) {
		return "it has webhooks", err
	}
	for _, err := range c.server.client.Entries(ctx, client.ListFilter{Account: string(a.Login)}) {
		return "it has a blocklist or allowlist of its own", err
	}
	return "", nil
}

func (c *converter) add(action Action, object, detail string, apply func(context.Context) error) {
	c.steps = append(c.steps, Step{Change{Action: action, Object: object, Detail: detail}, apply})
}

// warnOfMissingPasswords adds a Warn step for each chosen account without a local password. Its user may log in
// through RADIUS, which is never asked about a mailbox.
func (c *converter) warnOfMissingPasswords(ctx context.Context) error {
	for _, login := range slices.Sorted(maps.Keys(c.accounts)) {
		if _, converted := c.server.mailboxes[login]; converted {
			continue
		}
		switch has, err := c.server.hasPassword(ctx, login); {
		case err != nil:
			return err
		case !has:
			c.add(Warn, "account "+string(login), "it has no local password, and a mailbox cannot log in through RADIUS; to set one: bsmtpd account password "+string(login), nil)
		}
	}
	return nil
}

// planMailboxes converts each chosen account in one request, and gives the existing mailboxes their new aliases.
func (c *converter) planMailboxes() {
	for _, login := range slices.Sorted(maps.Keys(c.accounts)) {
		a := c.accounts[login]
		r := mailboxRequest{login: login, Account: a}
		put := func(ctx context.Context) error { return r.put(ctx, c.server.client) }
		if old, exists := c.server.mailboxes[login]; !exists {
			r.add = a.request(login)
			r.add.Convert = true
			c.add(Convert, "account "+string(login), a.object(login)+describeMailbox(a.Addresses[1:], a.SendAs), put)
		} else if aliases := a.Addresses[1+len(old.Aliases):]; len(aliases) > 0 {
			r.patch.AddAliases = convertAll[mail.Address](aliases)
			c.add(Update, a.object(login), "add aliases "+strings.Join(aliases, " "), put)
		}
	}
}

// planForwards removes or changes the forwards that differ from those before the conversion.
func (c *converter) planForwards(before []Forward) {
	after := map[string]Forward{}
	for _, f := range c.domain.Forwards {
		after[f.From] = f
	}
	for _, old := range before {
		f, remains := after[old.From]
		has, wants := describeTargets(old.To, old.Keep), describeTargets(f.To, f.Keep)
		if !remains {
			c.add(Remove, "forward "+old.From, has, func(ctx context.Context) error { return c.server.client.RemoveForward(ctx, old.From) })
		} else if has != wants {
			c.add(Update, "forward "+old.From, has+" → "+wants, func(ctx context.Context) error { return f.put(ctx, c.server.client) })
		} else if strings.HasPrefix(old.From, "@") && len(f.To) == 1 && c.server.loginAt(f.To[0]) == c.owner.Login {
			c.add(Warn, "forward "+old.From, "mail for unknown addresses goes to the account's own mailbox; to reject it: bsmtpd forward remove "+old.From, nil)
		}
	}
}

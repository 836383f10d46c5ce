package inboxlinks

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"time"

	"bsmtpd/account/directory"
	"bsmtpd/account/inbox"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

func (h *Handler) create(ctx context.Context, in *struct {
	endpoint.LoginPath
	Body wire.InboxLinkRequest
}) (*endpoint.Response[wire.InboxLinksCreated], error) {
	account, err := endpoint.LookupAccount(h.Node.Directory(), in.Login)
	if err != nil {
		return nil, err
	}
	if err := h.checkRequest(account, &in.Body); err != nil {
		return nil, err
	}
	c, err := h.newCommand(endpoint.CallerOf(ctx), account, &in.Body)
	if err != nil {
		return nil, err
	}
	waiting, err := h.countWaiting(ctx, account.Login)
	if err != nil {
		return nil, err
	}
	out := wire.InboxLinksCreated{Links: []wire.NewInboxLink{}}
	var addresses []mail.Address
	if in.Body.Waiting {
		addresses, out.Omitted, err = h.selectWaiting(account.Login, waiting)
	} else {
		addresses, err = h.selectOne(account.Login, in.Body.Address, waiting)
	}
	if err != nil || len(addresses) == 0 {
		return endpoint.Respond(out), err
	}
	for _, address := range addresses {
		code := inbox.NewCode(h.Secrets.GenerateSecret())
		c.Items = append(c.Items, inbox.Item{Address: address, Digest: inbox.DigestOf(code)})
		url := strings.TrimRight(h.PortalURL(), "/") + wire.InboxPath + "/" + code
		out.Links = append(out.Links, wire.NewInboxLink{URL: url, Messages: waiting[address]})
	}
	if out.Notified, err = h.Store.CreateInboxLinks(ctx, c, !isOwner(c.By, c.Login)); err != nil {
		return nil, err
	}
	for i, item := range c.Items {
		link, err := h.Store.InboxLinks().LinkByDigest(item.Digest, h.Node.Now())
		if mail.CodeOf(err) == mail.CodeLinkExpired {
			return nil, mail.Fail(mail.Conflict, "a new link has already been revoked; try again")
		}
		if err != nil {
			return nil, err
		}
		out.Links[i].InboxLink = toWire(link, endpoint.CallerOf(ctx))
	}
	return endpoint.Respond(out), nil
}

func (h *Handler) checkRequest(account *directory.Account, req *wire.InboxLinkRequest) error {
	hasAddress := strings.TrimSpace(req.Address) != ""
	switch {
	case hasAddress == req.Waiting:
		return mail.InvalidField("address", "specify either one address, or all addresses with waiting mail")
	case req.Days < 0 || req.Days > wire.MaxInboxLinkDays:
		return mail.InvalidField("days", "a link can last 1 to %d days", wire.MaxInboxLinkDays)
	case account.IsMailbox():
		return errNotPushed("%s is a user mailbox, whose user reads its mail in webmail", account.PrimaryAddress())
	case account.Inactive != "":
		return mail.Failf(mail.Conflict, "account %s is disabled", account.Login).WithCode(mail.CodeAccountDisabled)
	case h.PortalURL() == "":
		return mail.Fail(mail.Conflict, "cannot create links because the setting portal.url is empty")
	}
	return nil
}

// newCommand returns the command for a request, without its items.
func (h *Handler) newCommand(caller endpoint.Caller, account *directory.Account, req *wire.InboxLinkRequest) (c inbox.Create, err error) {
	days := cmp.Or(req.Days, wire.DefaultInboxLinkDays)
	c = inbox.Create{Login: account.Login, Lifetime: time.Duration(days) * 24 * time.Hour, By: caller.Name, Reason: req.Reason}
	if caller.Session != nil && isOwner(caller.Name, account.Login) {
		c.PasswordSetAt = caller.Session.PasswordSetAt
		return c, nil
	}
	c.PasswordSetAt, err = h.Node.Credentials().PasswordSetAt(account.Login, account.Created)
	return c, err
}

// countWaiting returns the number of queued messages that are not held, for each normalized address of an account.
func (h *Handler) countWaiting(ctx context.Context, login mail.Login) (counts map[mail.Address]int, err error) {
	counts = map[mail.Address]int{}
	for msg := range h.Node.Spool().Messages(spool.AccountQueue(login), 0, &err) {
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if msg.Hold != nil {
			continue
		}
		for _, to := range msg.To {
			counts[relay.NormalizeAddress(to.Address)]++
		}
	}
	return counts, endpoint.IgnoreCorrupt(err)
}

// selectOne returns the address in text if it may have a link.
func (h *Handler) selectOne(login mail.Login, text string, waiting map[mail.Address]int) ([]mail.Address, error) {
	address, err := parseAddress(text)
	if err != nil {
		return nil, err
	}
	dest, err := h.Node.Directory().Lookup(address)
	f, _ := relay.StoredForward(h.Node.Directory(), login, address) // a damaged forward must not prevent a link
	leavesNoCopy := f != nil && !f.KeepCopy && !slices.Contains(f.To, address)
	switch {
	case err != nil:
		return nil, err
	case leavesNoCopy && waiting[address] == 0:
		return nil, errNotPushed("%s is a group or forward, so no mail waits for it; create links for its destinations", address)
	case inbox.IsEligible(login, dest):
		return []mail.Address{address}, nil
	case dest.Account != nil && dest.Account.Login == login:
		return nil, errNotPushed("mail for %s stays in a mailbox here, which its user can read in webmail", address)
	}
	return nil, errNotPushed("%s is not in a domain of account %s", address, login)
}

// selectWaiting returns, in order, the addresses with waiting mail that get a link, and the number that remain without
// one. It prefers addresses without a link, and then the busiest ones, so that mail for invented addresses cannot
// displace real users.
func (h *Handler) selectWaiting(login mail.Login, waiting map[mail.Address]int) (selected []mail.Address, omitted int, err error) {
	links := map[mail.Address]int{}
	for link := range h.Store.InboxLinks().Links(login, h.Node.Now(), &err) {
		links[link.Address]++
	}
	if endpoint.IgnoreCorrupt(err) != nil {
		return nil, 0, err
	}
	ranked := slices.SortedFunc(maps.Keys(waiting), func(a, b mail.Address) int {
		return cmp.Or(cmp.Compare(links[a], links[b]), cmp.Compare(waiting[b], waiting[a]), cmp.Compare(a, b))
	})
	for _, address := range ranked {
		dest, err := h.Node.Directory().Lookup(address)
		switch {
		case endpoint.IgnoreCorrupt(err) != nil:
			return nil, 0, err
		case err != nil || !inbox.IsEligible(login, dest):
		case len(selected) < wire.MaxInboxLinksPerRequest:
			selected = append(selected, address)
		case links[address] == 0:
			omitted++
		}
	}
	slices.Sort(selected)
	return selected, omitted, nil
}

func errNotPushed(format string, args ...any) error {
	return &mail.Error{Kind: mail.Invalid, Code: mail.CodeAddressNotPushed, Err: mail.FieldErrorf("address", format, args...)}
}

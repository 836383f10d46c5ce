package accounts

import (
	"cmp"
	"context"
	"fmt"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// orphanedCopiesVersion is the first protocol version in which a forward's outside copies stop when its address leaves
// a mailbox.
const orphanedCopiesVersion = 24

// deleteOutsideCopies deletes the outside copies of the addresses that cmd takes from the mailbox old, if the protocol
// version is too old to stop them. It returns a warning for each deleted destination, even with an error.
//
// It must run before cmd. After a crash between the two, the mailbox still gets its mail, and the request can be repeated.
func (h *MailboxHandler) deleteOutsideCopies(ctx context.Context, old *directory.Account, cmd directory.PutAccounts) ([]string, error) {
	dropped := addAndRemove(old.ActiveAddresses(), nil, cmd.Items[0].Account.ActiveAddresses())
	if len(dropped) == 0 {
		return nil, nil
	}
	if protocol, err := h.Node.CommonProtocol(); err != nil || protocol >= orphanedCopiesVersion {
		return nil, err
	}
	dir := h.Node.Directory()
	forwards, err := relay.AddressForwards(dir, old)
	if err != nil || len(forwards) == 0 {
		return nil, err
	}
	dryRun, after, err := h.Node.NewDryRun()
	if err != nil {
		return nil, err
	}
	if _, err := putResponse(command.Propose(ctx, dryRun, cmd)); err != nil { // a rejected change must delete nothing
		return nil, err
	}
	var warnings []string
	for _, f := range forwards {
		dest, destErr := after.Lookup(f.From)
		rest, restErr := f.WithoutCopies(dir)
		if err := cmp.Or(destErr, restErr); err != nil {
			return warnings, err
		}
		keepsAddress := dest.User != nil && dest.User.Login == old.Login
		if keepsAddress || f.SameSettings(rest) {
			continue
		}
		if err := h.reduceForward(ctx, &f, rest); err != nil {
			return warnings, err
		}
		for _, to := range f.MissingFrom(rest) {
			warnings = append(warnings, fmt.Sprintf("the forward of %s to %s is deleted, and only the provider can add it again", f.From, to))
		}
	}
	return warnings, nil
}

// reduceForward replaces the provider's forward f with rest, or removes it if rest is nil. Partners may do neither.
func (h *MailboxHandler) reduceForward(ctx context.Context, f, rest *relay.Forward) error {
	c := endpoint.CallerOf(ctx)
	if c.Partner != "" {
		return mail.Fail(mail.Denied, fmt.Sprintf("the provider forwards copies of the mail for %s, so a partner cannot remove that address; "+
			"ask the customer or the provider", f.From))
	}
	provider := h.Node.Directory().ProviderDomains
	if rest == nil {
		return command.Do(ctx, h.Node, relay.RemoveForward{Login: f.Login, From: f.From, Provider: provider, By: c.Name})
	}
	return command.Do(ctx, h.Node, relay.PutForward{Login: f.Login, From: f.From, To: rest.To, KeepCopy: true,
		MaxForwards: relay.MaxForwards, Provider: provider, By: c.Name})
}

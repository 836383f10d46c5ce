package sending

import (
	"context"
	"fmt"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/endpoint"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// resumeForward has the effect of removing destinations from a forward and adding them again.
func (h *ForwardHandler) resumeForward(ctx context.Context, in *struct {
	ForwardPath
	Body wire.ResumeForward
}) (*struct{}, error) {
	c, err := h.requestedCommand(ctx, in.From, wire.PutForward{Kind: in.Body.Kind})
	if err != nil {
		return nil, err
	}
	dir := h.Node.Directory()
	f, err := relay.StoredForward(dir, c.Login, c.From)
	if err != nil {
		return nil, err
	}
	wantsGroup := c.Group != nil
	if f == nil || f.Group != wantsGroup {
		return nil, mail.Fail(mail.NotFound, fmt.Sprintf("%s has no forward of this kind; see: bsmtpd forward list %s", c.From, c.Login))
	}
	var resume []mail.Address
	for _, text := range in.Body.To {
		to, err := mail.ParseAddress(string(text))
		if err != nil {
			return nil, endpoint.Invalid(err)
		}
		to = relay.NormalizeAddress(to)
		if !slices.ContainsFunc(f.To, func(a mail.Address) bool { return relay.NormalizeAddress(a) == to }) {
			return nil, mail.Fail(mail.Invalid, fmt.Sprintf("%s is not a destination of %s; add it to the forward instead", to, c.From))
		}
		d, err := dir.Lookup(to)
		if err != nil {
			return nil, err
		}
		if f.Group && !f.IsOwn(d) {
			return nil, mail.Fail(mail.Invalid, fmt.Sprintf("%s cannot be a member, because it has left account %s", to, f.Login))
		}
		resume = append(resume, to)
	}
	c.To = f.To
	c.KeepCopy = f.KeepCopy
	return nil, h.store(ctx, h.Node, dir, c, resume...)
}

// removedWarnings describes the removed destinations of the forward that c has stored, and the account's forwards that
// skip its address.
func removedWarnings(caller endpoint.Caller, dir directory.Reader, c relay.PutForward) []string {
	f, _ := relay.StoredForward(dir, c.Login, c.From)
	if f == nil {
		return nil
	}
	refs := f.References(dir, func(mail.Address) bool { return true })
	if own := []mail.Address{f.From}; f.From != "" && endpoint.IsAnyReused(dir, own) {
		refs = append(refs, endpoint.AccountReferences(dir, f.Login, own)...)
	}
	return endpoint.DescribeReferences(caller, dir, endpoint.OnlyRemoved(refs))
}

package sending

import (
	"context"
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
}) (*endpoint.Response[wire.ResumeForwardResult], error) {
	var resume []mail.Address
	for _, text := range in.Body.To {
		to, err := mail.ParseAddress(string(text))
		if err != nil {
			return nil, endpoint.Invalid(err)
		}
		resume = append(resume, relay.NormalizeAddress(to))
	}
	dir := h.Node.Directory()
	kind := in.Body.Kind
	if kind == "" && endpoint.CallerOf(ctx).Account == "" && resumesUserForward(dir, in.From, resume) {
		kind = wire.ForwardUser
	}
	c, err := h.requestedCommand(ctx, in.From, wire.PutForward{Kind: kind})
	if err != nil {
		return nil, err
	}
	f, err := relay.StoredForward(dir, c.Login, c.From)
	if err != nil {
		return nil, err
	}
	wantsGroup := c.Group != nil
	if f == nil || f.Group != wantsGroup {
		return nil, mail.Failf(mail.NotFound, "%s has no forward of this kind; see: bsmtpd forward list %s", c.From, c.Login)
	}
	out := &endpoint.Response[wire.ResumeForwardResult]{}
	for _, to := range resume {
		isSkipped, err := f.NeedsResume(dir, to)
		if err != nil {
			return nil, err
		}
		if isSkipped {
			out.Body.Resumed = append(out.Body.Resumed, to)
		} else {
			out.Body.Unchanged = append(out.Body.Unchanged, to)
		}
	}
	if len(out.Body.Resumed) == 0 {
		return out, nil
	}
	c.To = f.To
	c.KeepCopy = f.KeepCopy
	return out, h.store(ctx, h.Node, dir, c, out.Body.Resumed...)
}

// resumesUserForward reports whether an operator's request without a kind concerns the user's own forward. It does if
// there is one, unless the provider's forward of the address skips one of the destinations. It ignores unreadable records.
func resumesUserForward(dir directory.Reader, address string, resume []mail.Address) bool {
	from, err := mail.ParseAddress(address)
	if err != nil {
		return false
	}
	d, _ := dir.Lookup(from)
	if d.User == nil {
		return false
	}
	if own, _ := relay.StoredForward(dir, d.User.Login, from); own == nil {
		return false
	}
	providers, _ := relay.StoredForward(dir, d.User.Owner, from)
	if providers == nil {
		return true
	}
	skipped, _ := providers.RemovedDestinations(dir)
	return !slices.ContainsFunc(skipped, func(to mail.Address) bool { return slices.Contains(resume, relay.NormalizeAddress(to)) })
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
	return endpoint.DescribeReferences(caller, dir, endpoint.OnlyRemoved(refs)).Strings()
}

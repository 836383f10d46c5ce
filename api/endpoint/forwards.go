package endpoint

import (
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
)

// ForwardToWire describes a stored forward. It ignores unreadable directory records.
func ForwardToWire(dir directory.Reader, f relay.Forward) wire.Forward {
	out := wire.Forward{Account: f.Login, To: f.To, Keep: f.KeepCopy, Added: f.Added.Std(), By: f.By}
	out.From, out.Kind = ForwardName(dir, &f)
	var stopped []mail.Address
	if f.From != "" {
		dest, _ := dir.Lookup(f.From)
		rest, _ := f.InEffect(dir, dest)
		stopped = f.MissingFrom(rest)
		if rest != nil && f.Group {
			stopped = skippedMembers(dir, &f, dest)
		}
	} else if holder, _ := dir.Account(f.Login); holder != nil && holder.IsMailbox() && holder.Inactive != "" {
		stopped = f.To
	}
	out.Skipped, _ = f.RemovedDestinations(dir)
	for _, to := range f.To {
		if slices.Contains(stopped, to) || slices.Contains(out.Skipped, to) {
			out.Stopped = append(out.Stopped, to)
		}
	}
	if exported, err := f.ForExport(dir, false); err == nil {
		out.Orphaned = f.MissingFrom(exported)
		out.KeepStopped = exported != nil && exported.KeepCopy != f.KeepCopy
	}
	return out
}

// ForwardName returns the address and the kind that identify a stored forward in the API.
func ForwardName(dir directory.Reader, f *relay.Forward) (from mail.Address, kind string) {
	holder, _ := dir.Account(f.Login)
	switch {
	case holder != nil && holder.IsMailbox():
		return holder.PrimaryAddress(), wire.ForwardUser
	case f.Group:
		return f.From, wire.ForwardGroup
	case f.From != "":
		return f.From, wire.ForwardProvider
	}
	from = mail.Address(f.Login) // the account's own address, which exists at each of the provider's domains
	if len(dir.ProviderDomains) > 0 {
		from += mail.Address("@" + dir.ProviderDomains[0])
	}
	return from, wire.ForwardProvider
}

// skippedMembers returns the members of a stored group that cannot receive mail. Its address leads to d.
func skippedMembers(dir directory.Reader, group *relay.Forward, d directory.Destination) []mail.Address {
	expansion, err := relay.Reader{R: dir.R}.Expand(dir, group.From, d)
	if expansion == nil || err != nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(group.To), func(to mail.Address) bool { return !slices.Contains(expansion.Skipped, to) })
}

// MailboxForwards returns all forwards of a user mailbox: the user's own, which partners do not see, and then those of
// its addresses. It omits corrupt records.
func MailboxForwards(c Caller, dir directory.Reader, m *directory.Account) (out []wire.Forward, err error) {
	var own []relay.Forward
	if c.Partner == "" {
		own = slices.Collect(relay.Reader{R: dir.R}.Forwards(m.Login, &err))
	}
	if IgnoreCorrupt(err) != nil {
		return nil, err
	}
	others, err := relay.AddressForwards(dir, m)
	for _, f := range append(own, others...) {
		out = append(out, ForwardToWire(dir, f))
	}
	return out, IgnoreCorrupt(err)
}

// DescribeForwards lists the forwards of a user mailbox in one line. It returns "" for any other login, and if there
// are no readable forwards.
func DescribeForwards(c Caller, dir directory.Reader, login mail.Login) string {
	m, _ := dir.Account(login)
	if m == nil || !m.IsMailbox() {
		return ""
	}
	forwards, _ := MailboxForwards(c, dir, m)
	var texts []string
	for _, f := range forwards {
		texts = append(texts, "the forward of "+f.Describe())
	}
	if c.Partner != "" && m.Inactive == "" {
		for range (relay.Reader{R: dir.R}).Forwards(login, new(error)) {
			texts = append(texts, "the user's own forward, which partners cannot see, is in effect")
		}
	}
	return strings.Join(texts, "; ")
}

// PasswordWarning returns wire.NewPassword.Warning for a login. Someone who knew the old password of a user mailbox may
// have set a forward or the contact address.
func PasswordWarning(c Caller, dir directory.Reader, login mail.Login) string {
	var texts []string
	if text := DescribeForwards(c, dir, login); text != "" {
		texts = append(texts, "a new password does not change forwards, so remove any that the user does not recognize: "+text)
	}
	if m, _ := dir.Account(login); m != nil && m.IsMailbox() && m.Contact != "" {
		texts = append(texts, "login links still go to the contact address "+string(m.Contact))
	}
	return strings.Join(texts, "; ")
}

package endpoint

import (
	"cmp"
	"slices"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/api/wire"
	"bsmtpd/mail"
	"bsmtpd/quota"
	"bsmtpd/spool"
)

// ForwardNode is the part of the replicated state machine that determines the state of a forward.
type ForwardNode interface {
	Directory() directory.Reader
	Settings() (spool.Settings, directory.Limits)
}

// ForwardToWire describes a stored forward. It ignores unreadable directory records.
func ForwardToWire(node ForwardNode, f relay.Forward) wire.Forward {
	out := ForwardRouting(node.Directory(), f)
	if len(out.Stopped) < len(f.To) {
		out.PausedMailbox = PausedMailbox(node, &f)
	}
	return out
}

// ForwardRouting is the part of ForwardToWire that does not depend on quotas. dir may be that of a dry run.
func ForwardRouting(dir directory.Reader, f relay.Forward) wire.Forward {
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

// PausedMailbox returns wire.Forward.PausedMailbox for a stored forward. It ignores unreadable records.
func PausedMailbox(node ForwardNode, f *relay.Forward) string {
	dir := node.Directory()
	source := mail.ForwardSource{Login: f.Login, Forward: f.From}
	if f.From != "" {
		if dest, _ := dir.Lookup(f.From); dest.User != nil && dest.User.Inactive == "" {
			source = mail.ForwardSource{Login: dest.User.Login}
		}
	}
	holder, _ := dir.Account(source.Login)
	if holder == nil {
		return ""
	}
	_, limits := node.Settings()
	isPaused, _ := quota.Reader{R: dir.R}.IsPaused(source, func(mail.Login) int64 { return limits.QuotaOf(holder) })
	switch {
	case !isPaused:
		return ""
	case holder.IsMailbox():
		return string(holder.PrimaryAddress())
	}
	return string(holder.Login)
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
	// The account's own address exists at each of the provider's domains.
	return cmp.Or(dir.LoginAddress(f.Login), mail.Address(f.Login)), wire.ForwardProvider
}

// skippedMembers returns the members of a stored group that cannot receive mail. Its address leads to d.
func skippedMembers(dir directory.Reader, group *relay.Forward, d directory.Destination) []mail.Address {
	expansion, err := relay.Reader{R: dir.R}.Expand(dir, group.From, d)
	if expansion == nil || err != nil {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(group.To), func(to mail.Address) bool { return !slices.Contains(expansion.Skipped, to) })
}

// ForwardsOf returns the stored forwards of an account or a user mailbox. A user's own forward precedes those of the
// mailbox's addresses. It omits corrupt records.
func ForwardsOf(dir directory.Reader, holder *directory.Account) (out []relay.Forward, err error) {
	out = slices.Collect(relay.Reader{R: dir.R}.Forwards(holder.Login, &err))
	if err := IgnoreCorrupt(err); err != nil || !holder.IsMailbox() {
		return out, err
	}
	others, err := relay.AddressForwards(dir, holder)
	return append(out, others...), IgnoreCorrupt(err)
}

// MailboxForwards describes all forwards of a user mailbox. Partners do not see the user's own.
func MailboxForwards(c Caller, node ForwardNode, m *directory.Account) (out []wire.Forward, err error) {
	forwards, err := ForwardsOf(node.Directory(), m)
	for _, f := range forwards {
		if c.Partner == "" || f.Login != m.Login {
			out = append(out, ForwardToWire(node, f))
		}
	}
	return out, err
}

// DescribeForwards describes each readable forward of a user mailbox. It returns nil for any other login.
func DescribeForwards(c Caller, node ForwardNode, login mail.Login) (texts wire.CodedTexts) {
	dir := node.Directory()
	m, _ := dir.Account(login)
	if m == nil || !m.IsMailbox() {
		return nil
	}
	forwards, _ := MailboxForwards(c, node, m)
	for _, f := range forwards {
		texts = append(texts, wire.Coded("forward-of", "forward", f.Description(c.IsProvider())))
	}
	if c.Partner != "" && m.Inactive == "" {
		for f := range (relay.Reader{R: dir.R}).Forwards(login, new(error)) {
			texts = append(texts, wire.Coded("forward-hidden", "state", ForwardToWire(node, f).PauseState()))
		}
	}
	return texts
}

// PasswordWarnings returns the warnings about a login's new password. Someone who knew the old password of a user mailbox may
// have set a forward or the contact address.
func PasswordWarnings(c Caller, node ForwardNode, login mail.Login) wire.CodedTexts {
	texts := DescribeForwards(c, node, login)
	if len(texts) > 0 {
		texts[0] = wire.Coded("password-keeps-forwards", "first", texts[0])
	}
	if m, _ := node.Directory().Account(login); m != nil && m.IsMailbox() && m.Contact != "" {
		texts = append(texts, wire.Coded("password-keeps-contact", "address", m.Contact))
	}
	return texts
}

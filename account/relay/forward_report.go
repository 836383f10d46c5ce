package relay

import (
	"cmp"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// ForwardReport describes a forward at the destination of a move, so that the source can compute its Override.
type ForwardReport struct {
	Current Override `cbor:"1,keyasint"` // lists outdated addresses only if the account has moved on

	// Holders has the active mailbox of each of the account's addresses in the forward, or "" if there is none.
	Holders map[mail.Address]mail.Login `cbor:"2,keyasint,omitempty"`
}

// otherAccount is the holder of another account's address at a provider domain. It is not a valid login.
const otherAccount mail.Login = "*"

// ForwardIDs lists the forwards and overrides of an account and its user mailboxes. It may repeat an ID.
func ForwardIDs(dir directory.Reader, account mail.Login) (ids []ForwardID, err error) {
	logins, err := dir.LoginsOf(account)
	if err != nil {
		return nil, err
	}
	for _, login := range logins {
		prefix := accountKey(forwardPrefix, login)
		for k := range dir.R.Scan(prefix, kv.PrefixEnd(prefix), &err) {
			id := ForwardID{Login: login}
			if from := mail.Address(k[len(prefix):]); from != mailboxForwardName {
				id.From = from
			}
			ids = append(ids, id)
		}
		if err != nil {
			return nil, err
		}
	}
	prefix := accountKey(overridePrefix, account)
	for k := range dir.R.Scan(prefix, kv.PrefixEnd(prefix), &err) {
		login, from, _ := strings.Cut(string(k[len(prefix):]), "\x00")
		ids = append(ids, ForwardID{mail.Login(login), mail.Address(from)})
	}
	return ids, err
}

// ReportForwards describes an account's forwards, and those that the source of its move has. It omits unreadable
// forwards, and all of them while the account is closed for another move, so that the source keeps its own.
func ReportForwards(dir directory.Reader, account mail.Login, known []ForwardID) (reports []ForwardReport, err error) {
	state, err := dir.MoveState(account)
	if err != nil || state == directory.MoveClosed {
		return nil, err
	}
	own, err := ForwardIDs(dir, account)
	if err != nil {
		return nil, err
	}
	seen := map[ForwardID]bool{}
	for _, id := range slices.Concat(own, known) {
		if seen[id] {
			continue
		}
		seen[id] = true
		report, err := reportForward(dir, account, id, state == directory.MovedAway)
		if err == nil {
			reports = append(reports, report)
		} else if !mail.IsUndecodable(err) {
			return nil, err
		}
	}
	return reports, nil
}

func reportForward(dir directory.Reader, account mail.Login, id ForwardID, movedAway bool) (ForwardReport, error) {
	if id.Login != account {
		user, err := dir.Account(id.Login)
		if user == nil || user.Owner != account || user.Removed != 0 || user.Inactive != "" {
			return ForwardReport{Current: Override{ID: id}}, err
		}
	}
	o, err := Reader{dir.R}.current(account, id, movedAway)
	if err != nil {
		return ForwardReport{}, err
	}
	if id.From != "" && !isDomain(id.From) {
		d, err := dir.Lookup(id.From)
		if err == nil {
			o.Forward, err = o.Forward.InEffect(dir, d)
		}
		if err != nil {
			return ForwardReport{}, err
		}
	}
	holders, err := o.holders(dir, account)
	if o.Forward != nil {
		o.Forward.Bindings = nil // the source may not support them, and Holders has their effect
	}
	return ForwardReport{Current: o, Holders: holders}, err
}

// addresses returns the single addresses that the forward names.
func (o Override) addresses() []mail.Address {
	list := []mail.Address{o.ID.From}
	if o.Forward != nil {
		list = append(list, o.Forward.To...)
	}
	return slices.DeleteFunc(list, func(a mail.Address) bool { return a == "" || isDomain(a) })
}

// holders returns ForwardReport.Holders according to this cluster's directory.
func (o Override) holders(dir directory.Reader, account mail.Login) (map[mail.Address]mail.Login, error) {
	holders := map[mail.Address]mail.Login{}
	for _, a := range o.addresses() {
		d, err := dir.Lookup(cmp.Or(o.Aliases[a], a))
		if err != nil {
			return nil, err
		}
		if d.Kind == directory.NoSuchMailbox && a != o.ID.From {
			holders[a] = ""
		}
		if d.Account == nil || d.Account.Login != account {
			if d.Kind == directory.Mailbox {
				holders[a] = otherAccount
			}
			continue
		}
		removed := false
		switch {
		case o.Forward == nil || o.Aliases[a] != "":
		case a == o.ID.From:
			removed, err = o.Forward.hasLostMailbox(dir, a, d)
		default:
			var state destinationState
			state, err = o.Forward.readState(dir, a, d)
			removed = state.isRemoved
		}
		if err != nil {
			return nil, err
		}
		disabled := d.User != nil && d.User.Inactive != ""
		holders[a] = d.Holder().Login
		if removed || disabled || !d.Accepts(a) {
			holders[a] = ""
		}
	}
	return holders, nil
}

// Update returns the override that the source of a move has to store, or nil if it is up to date.
func (r ForwardReport) Update(dir directory.Reader, account mail.Login) (*Override, error) {
	o := r.Current
	o.Aliases = map[mail.Address]mail.Address{} // those of an onward move refer to another directory
	if o.ID.Login != account {
		if user, err := dir.Account(o.ID.Login); user == nil || user.Owner != account {
			return nil, err
		}
	}
	if o.Forward != nil { // it comes from another cluster
		if _, err := (&PutForward{From: o.ID.From, To: o.Forward.To}).parseTargets(); err != nil {
			return nil, err
		}
	}
	frozen, err := Reader{dir.R}.forward(o.ID.Login, o.ID.From)
	if err != nil && !mail.IsUndecodable(err) {
		return nil, err
	}
	if o.Forward != nil {
		f := *o.Forward
		f.Login = o.ID.Login
		f.From = o.ID.From
		if frozen != nil {
			f.Bindings = frozen.Bindings
		}
		o.Forward = &f
	}
	holders, err := o.holders(dir, account)
	if err != nil {
		return nil, err
	}
	isGroup := o.Forward != nil && o.Forward.Group
	for _, a := range o.addresses() {
		here, isOwnHere := holders[a]
		there, isOwnThere := r.Holders[a]
		switch {
		case !isOwnThere || here == there || here == otherAccount:
		case !isOwnHere && !isGroup: // only a group cannot send to a domain that was added since the move
		case there == "":
			o.Inactive = append(o.Inactive, a)
		case a == o.ID.From:
			o.Unknown = append(o.Unknown, a)
		default:
			known, err := activeUserAddress(dir, account, there)
			if err != nil {
				return nil, err
			}
			staysWithAccount := here == account && frozen != nil && slices.Contains(frozen.To, a) // like its direct mail
			if known != "" {
				o.Aliases[a] = known
			} else if !staysWithAccount {
				o.Unknown = append(o.Unknown, a)
			}
		}
	}
	stored, err := Reader{dir.R}.current(account, o.ID, true)
	if mail.IsUndecodable(err) {
		return &o, nil
	}
	if err != nil || o.hasEffectOf(stored) {
		return nil, err
	}
	return &o, nil
}

// activeUserAddress returns an address of an account's active user mailbox, or "" if there is none.
func activeUserAddress(dir directory.Reader, account, login mail.Login) (mail.Address, error) {
	user, err := dir.Account(login)
	if user == nil || user.Owner != account || user.Inactive != "" {
		return "", err
	}
	for _, a := range user.MailAddresses {
		d, err := dir.Lookup(a)
		if err != nil {
			return "", err
		}
		if d.User != nil && d.User.Login == login {
			return a, nil
		}
	}
	return "", nil
}

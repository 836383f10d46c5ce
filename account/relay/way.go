package relay

import (
	"fmt"
	"slices"
	"strings"

	"bsmtpd/account/directory"
	"bsmtpd/mail"
)

// Way is where mail for an address goes, behind all the forwards that it meets here.
type Way struct {
	Via  []mail.Address // whose mail is forwarded on it, as plain addresses: who meets one again has a circle
	Ends []End

	circle mail.Address // that leads back to itself
}

// End is one place where it arrives.
type End struct {
	To    mail.Address
	Whose directory.Destination // Unknown: it leaves for the world
}

// Leaves reports whether the way ends at a remote address.
func (w *Way) Leaves() bool {
	return slices.ContainsFunc(w.Ends, func(e End) bool { return e.Whose.Kind == directory.Unknown })
}

// Marks are the fields by which a server that gets the message again sees that it has had it.
func (w *Way) Marks() string {
	var b strings.Builder
	for _, a := range w.Via {
		fmt.Fprintf(&b, "Delivered-To: %s\r\n", a.Wire())
	}
	return b.String()
}

// Passing is how a message leaves that is forwarded to the world.
type Passing struct {
	From   mail.Address // of its envelope; empty: as it came
	Behind mail.Address // whom From stands for, if it does not say so itself
	Quiet  bool         // nobody can be told when it fails

	// NoSender is set if the message must not leave, because every available sender domain would
	// authenticate an unproven author.
	NoSender bool
}

// Notify is what is asked for a recipient in the world. What the sender has asked for counts as long
// as somebody would hear of it. Nobody hears of success: where the mail goes is the customer's business.
func (p Passing) Notify(asked mail.Notify) mail.Notify {
	if p.Quiet || asked == mail.NotifySuccess {
		return mail.NotifyNever
	}
	return asked &^ mail.NotifySuccess
}

// Bounds of one way. What would go beyond stays where it is.
const (
	maxEnds  = 50
	maxSteps = 200
)

// Way says where mail for an address goes; nil: it stays. d is whose it is.
//
// No mail is lost on it: what leads in a circle, to a closed account or to a mailbox that is not
// there stays with the customer who forwards it there.
func (r Reader) Way(dir directory.Reader, to mail.Address, d directory.Destination) (*Way, error) {
	w := walk{dir: dir, rows: r}
	f, err := w.forward(to, d)
	if f == nil || err != nil {
		return nil, err
	}
	return &w.way, w.from(to, d, f)
}

// Keeps reports whether a customer whose mail goes this way gets it himself, too.
func (w *Way) Keeps(login mail.Login) bool {
	return slices.ContainsFunc(w.Ends, func(e End) bool { return e.Whose.Account != nil && e.Whose.Account.Login == login })
}

// walk follows forwards.
type walk struct {
	dir  directory.Reader
	rows Reader
	made *Forward // that is to be made, as if it were there; nil: none

	way   Way
	path  []mail.Address // from the first one to here
	steps int
}

// forward is what is to be done with mail for an address; nil: it stays.
func (w *walk) forward(to mail.Address, d directory.Destination) (*Forward, error) {
	names := []mail.Address{""}
	switch d.Kind {
	case directory.Mailbox:
	case directory.Customer:
		names = []mail.Address{Plain(to), mail.Address("@" + to.Domain())}
	default:
		return nil, nil
	}
	for _, name := range names {
		if w.made != nil && w.made.Login == d.Account.Login && w.made.From == name {
			return w.made, nil
		}
		if f, err := w.rows.forward(d.Account.Login, name); f != nil || err != nil {
			return f, err
		}
	}
	return nil, nil
}

// from goes on from an address whose mail is forwarded.
func (w *walk) from(a mail.Address, d directory.Destination, f *Forward) error {
	here := Plain(a)
	if f.From == "" { // a mailbox has many names
		here = mail.Address(f.Login)
	}
	w.path = append(w.path, here)
	defer func() { w.path = w.path[:len(w.path)-1] }()
	w.way.Via = append(w.way.Via, Plain(a))
	stays := f.Keep
	for _, to := range f.Targets(a) {
		went, err := w.to(to)
		if err != nil {
			return err
		}
		stays = stays || !went
	}
	if stays {
		w.end(a, d)
	}
	return nil
}

// to goes to one target, and says whether mail can go there.
func (w *walk) to(a mail.Address) (went bool, err error) {
	if w.steps++; w.steps > maxSteps || len(w.way.Ends) >= maxEnds {
		return false, nil
	}
	d, err := w.dir.Lookup(a)
	if err != nil {
		return false, err
	}
	switch {
	case d.Kind == directory.NoSuchMailbox, d.Account != nil && d.Account.Inactive != "":
		return false, nil
	case slices.Contains(w.path, Plain(a)), d.Kind == directory.Mailbox && slices.Contains(w.path, mail.Address(d.Account.Login)):
		w.way.circle = Plain(a)
		return false, nil
	case slices.Contains(w.way.Via, Plain(a)):
		return true, nil // by another branch
	}
	f, err := w.forward(a, d)
	if err != nil {
		return false, err
	}
	switch {
	case f != nil:
		return true, w.from(a, d, f)
	case w.made == nil && !d.Takes(a): // who looks for circles wants to know of the domain all the same
		return false, nil
	}
	w.end(a, d)
	return true, nil
}

func (w *walk) end(a mail.Address, d directory.Destination) {
	if !slices.ContainsFunc(w.way.Ends, func(e End) bool { return e.To == a }) {
		w.way.Ends = append(w.way.Ends, End{a, d})
	}
}

// someone is a name that has no forward of its own.
const someone = "*"

// refuseCircle refuses a forward by which mail for an address would come back to it. That of a
// whole domain is tried with each name that has a forward of its own somewhere on the way, too.
func refuseCircle(w walk, from mail.Address) error {
	names := []mail.Address{from}
	if isDomain(from) {
		names[0] = someone + from
	}
	for i := 0; i < len(names) && i < maxSteps; i++ {
		one := walk{dir: w.dir, rows: w.rows, made: w.made}
		d, err := one.dir.Lookup(names[i])
		if err != nil {
			return err
		}
		f, err := one.forward(names[i], d)
		if f == nil || err != nil {
			return err
		}
		if err := one.from(names[i], d, f); err != nil {
			return err
		}
		if one.way.circle != "" {
			return mail.Fail(mail.Conflict, fmt.Sprintf("forwarding loop: mail for %s would reach %s twice; change that forward first, or use --keep to keep a local copy", from, one.way.circle))
		}
		if i > 0 || !isDomain(from) {
			continue
		}
		on := one.way.Via
		for _, end := range one.way.Ends {
			on = append(on, end.To)
		}
		for _, at := range on {
			more, err := one.namesAt(at)
			if err != nil {
				return err
			}
			for _, name := range more {
				if a := mail.Address(name) + from; !slices.Contains(names, a) {
					names = append(names, a)
				}
			}
		}
	}
	return nil
}

// namesAt are the local parts that have a forward of their own at the domain of an address.
func (w *walk) namesAt(a mail.Address) (names []string, err error) {
	d, err := w.dir.Lookup(a)
	if err != nil || d.Kind != directory.Customer {
		return nil, err
	}
	for f := range w.rows.Forwards(d.Account.Login, &err) {
		if f.From.Domain() == a.Domain() && !isDomain(f.From) {
			names = append(names, f.From.Local())
		}
	}
	if passable(err) {
		err = nil
	}
	return names, err
}

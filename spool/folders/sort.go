package folders

import (
	"errors"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// MaxSorted is how many messages one Sort looks at, for nothing else is applied meanwhile.
const MaxSorted = 2000

// Any stranger can give a message a thousand entries. It counts once more for so many recipients, or
// for so many bytes of its places.
const (
	sortedTo    = 8
	sortedBytes = 512
)

// Sort makes an account's folders where it has none, lets them follow the spool from now on, and
// takes the next step by which they catch up with the mail that is there.
type Sort struct {
	Login   mail.Login `cbor:"1,keyasint"`
	Cluster string     `cbor:"2,keyasint"` // see Restored
	Most    int        `cbor:"3,keyasint"`
}

// progress is how far that has come.
type progress struct {
	Step  step    `cbor:"1,keyasint,omitempty"`
	After mail.ID `cbor:"2,keyasint,omitempty"`
}

// readProgress gives the beginning where there is no row, or a damaged one.
func readProgress(r kv.Reader, login mail.Login) (p progress, err error) {
	if _, err = read(r, key(progressPrefix, login), &p); undecodable(err) {
		return progress{}, nil
	}
	return p, err
}

// step is what is looked at. Entries lose their mail only while nothing follows the spool: see Suspend.
type step uint8

const (
	placesOfMailbox step = iota
	placesOfQueue
	mailOfMailbox
	mailOfQueue
	sorted
)

// Apply reports whether all is sorted. made is when the account was.
func (s Sort) Apply(m *spool.Moves, made mail.Time) (done bool, err error) {
	if s.Most < 1 || s.Most > MaxSorted {
		return false, fail(mail.Invalid, "cannot sort %d messages at once; use 1 to %d", s.Most, MaxSorted)
	}
	if err := (Restored{s.Cluster}).Apply(m); err != nil {
		return false, err
	}
	if err := found(m, s.Login, made); err != nil {
		return false, err
	}
	p, err := readProgress(m.Tx, s.Login)
	if err != nil {
		return false, err
	}
	err = alter(m, s.Login, func(c *change) error {
		for left := s.Most; left > 0 && p.Step < sorted; {
			n, last, err := c.sort(p, left)
			if err != nil {
				return err
			}
			if p.After, left = last, left-n; left > 0 {
				p = progress{Step: p.Step + 1}
			}
		}
		return nil
	})
	return p.Step == sorted, errors.Join(err, m.Tx.Set(key(progressPrefix, s.Login), kv.Encode(p)))
}

// found sees to it that an account has folders, and that they can be read.
func found(m *spool.Moves, login mail.Login, made mail.Time) error {
	b, err := Reader{R: m.Tx}.Box(login)
	if undecodable(err) {
		b, err = mendBox(m, login, made, err)
	}
	switch {
	case err != nil:
	case b.Last != 0 && b.Of == made:
		err = mendFolders(m, login, &b)
	default:
		b = Box{Of: made}
		err = b.furnish(m, login)
	}
	if err != nil {
		return err
	}
	return m.Tx.Set(key(boxPrefix, login), kv.Encode(b))
}

// furnish makes the folders that an account begins with. Those of an earlier one of its name go.
func (b *Box) furnish(m *spool.Moves, login mail.Login) error {
	if err := forgetFolders(m.Tx, login); err != nil {
		return err
	}
	first := []Folder{{Name: InboxName}, {Name: WaitingName}}
	for _, use := range uses() {
		first = append(first, Folder{Name: string(use), Use: use})
	}
	for _, f := range first {
		if err := errors.Join(b.create(m, login, f), b.subscribe(f.Name)); err != nil {
			return err
		}
	}
	return nil
}

// sort looks at the next messages of a step, until they count for so many, and says for how many they did.
func (c *change) sort(p progress, most int) (n int, last mail.ID, err error) {
	queue, mails := spool.MailboxQueue(c.login), spool.Reader{R: c.Tx}
	if p.Step == placesOfQueue || p.Step == mailOfQueue {
		queue = spool.AccountQueue(c.login)
	}
	var all []spool.Message
	var gone []mail.ID
	if p.Step >= mailOfMailbox {
		for msg := range mails.Messages(queue, p.After, &err) {
			if all, last, n = append(all, msg), msg.ID, n+1+len(msg.To)/sortedTo; n >= most {
				break
			}
		}
	} else {
		first := placeKey(spool.Item{Queue: queue, ID: p.After})
		for k, v := range c.Tx.Scan(append(first, 0), kv.PrefixEnd(first[:len(first)-8]), &err) {
			last, n = mail.ID(tail(k)), n+1+len(v)/sortedBytes
			_, there, merr := mails.Message(queue, last)
			if merr != nil && !undecodable(merr) {
				return 0, 0, merr
			}
			if !there {
				gone = append(gone, last)
			}
			if n >= most {
				break
			}
		}
	}
	if undecodable(err) { // such a message is nobody's until it is mended
		err = nil
	}
	for i := 0; err == nil && i < len(gone); i++ {
		err = c.follow(spool.Item{Queue: queue, ID: gone[i]}, nil)
	}
	for i := 0; err == nil && i < len(all); i++ {
		it := spool.Item{Queue: queue, ID: all[i].ID}
		if err = c.mendEntries(it); err == nil {
			err = c.follow(it, &all[i])
		}
	}
	return n, last, err
}

package machine

import (
	"errors"
	"fmt"
	"slices"

	"bsmtpd/directory"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// The ages of a domain's mail. The spool does not know whose a domain is.

func (m *moves) setAges(c spool.SetAges) error {
	d, err := m.domain(c.Domain)
	if err != nil {
		return err
	}
	if d == nil {
		return mail.Fail(mail.NotFound, fmt.Sprintf("there is no domain %s", c.Domain))
	}
	before, err := m.SetAges(c, spool.AccountQueue(d.Login), d.Created)
	if err != nil || before == c.Ages {
		return err
	}
	words := func(a spool.Ages) string {
		f := map[string]any{}
		if a.DelayAfter != 0 {
			f["delay_after"] = mail.FormatDuration(a.DelayAfter)
		}
		if a.MaxAge != 0 {
			f["max_age"] = mail.FormatDuration(a.MaxAge)
		}
		return noted(f)
	}
	return m.note(directory.AuditRecord{By: c.By, Action: "domain ages", Object: "domain/" + string(d.Name), Before: words(before), After: words(c.Ages)})
}

func (m *moves) age(c spool.Age) (spool.Aged, error) {
	return m.Age(c, func(a *spool.DomainAges) (bool, error) {
		d, err := m.domain(a.Domain)
		return d != nil && d.Login == a.Queue.Login() && d.Created == a.Made, err
	})
}

// spareAged is for messages that may be tried again from now on, however old they are.
func (m *moves) spareAged(items []spool.Item) error {
	return m.ifAllSpeak(13, func() (err error) {
		var done []mail.Login
		for _, it := range items {
			if login := it.Queue.Login(); login != "" && !slices.Contains(done, login) {
				done = append(done, login)
				err = errors.Join(err, m.SpareAged(spool.AccountQueue(login)))
			}
		}
		return err
	})
}

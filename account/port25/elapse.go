package port25

import (
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Elapse does what time brings to a dossier: reminders, and the end of trials of which nothing more was heard.
type Elapse struct {
	Login mail.Login `cbor:"1,keyasint"`
}

// Elapsed reports whether an Elapse would change something.
func (d *Dossier) Elapsed(now mail.Time) bool {
	return d.filterMoves(now) ||
		find(d.Exceptions, func(x *Exception) bool { return reached(x.Remind, now) }) != nil ||
		find(d.Cases, func(c *Case) bool { return reached(c.Remind, now) }) != nil ||
		find(d.Trials, func(t *Trial) bool { return t.Active() && reached(t.ends(), now) }) != nil
}

func reached(t, now mail.Time) bool { return t != 0 && t <= now }

// Apply implements Command.
func (c Elapse) Apply(tx kv.Tx, now mail.Time) (Done, error) {
	return change(tx, now, c.Login, func(e *edit) error {
		for i := range e.Trials {
			if t := &e.Trials[i]; t.Active() && reached(t.ends(), now) {
				if err := e.giveUp(t); err != nil {
					return err
				}
			}
		}
		for i := range e.Exceptions {
			if x := &e.Exceptions[i]; reached(x.Remind, now) {
				x.Remind = afterWorkingDays(now, 1)
				e.owe(Letter{About: Undecided, Address: x.Address})
			}
		}
		for i := range e.Cases {
			if one := &e.Cases[i]; reached(one.Remind, now) {
				e.remind(one)
			}
		}
		return nil
	})
}

func (e *edit) giveUp(t *Trial) error {
	if t.Stage == Waiting {
		return e.judge(t)
	}
	t.Doubt = BrokenOff
	return e.hangUp(t)
}

// remind tells the provider of each deadline that has passed, again and again, and the customer once of his.
func (e *edit) remind(c *Case) {
	if !c.Ours && c.Remind == c.Due {
		e.owe(Letter{About: Silent, Address: c.Address, Case: c.Number})
	}
	e.owe(Letter{About: Overdue, Address: c.Address, Case: c.Number})
	if c.Remind = afterWorkingDays(e.now, customerDays); c.Ours {
		c.Remind = afterWorkingDays(e.now, 1)
	}
}

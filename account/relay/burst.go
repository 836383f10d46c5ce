package relay

import (
	"iter"
	"strings"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// BurstAlarm is a pending notice that a server is sending far more than usual. A burst may be a newsletter, so it is
// not evidence of abuse and does not affect the server's status.
type BurstAlarm struct {
	Client Client `cbor:"-"`

	At         mail.Time `cbor:"1,keyasint"`
	Recipients int       `cbor:"2,keyasint"`           // in the hour of At, so far
	Threshold  int       `cbor:"3,keyasint,omitempty"` // the largest number per hour that is not a burst
}

// burstAlarmTable treats a damaged record as absent.
var burstAlarmTable = kv.Table[BurstAlarm]{Prefix: burstAlarmPrefix, FromKey: func(a *BurstAlarm, name []byte) {
	login, server, _ := strings.Cut(string(name), "\x00")
	a.Client = Client{mail.Login(login), server}
}}

// BurstAlarms iterates over the pending alarms of all servers.
func (r Reader) BurstAlarms(err *error) iter.Seq[BurstAlarm] {
	return burstAlarmTable.Scan(r.R, kv.Prefix(burstAlarmPrefix), err)
}

// ClearBurstAlarm records that the notice for the alarm raised at the given time is being sent. It fails with
// mail.NotFound if that alarm is not pending.
func ClearBurstAlarm(tx kv.Tx, c Client, at mail.Time) error {
	key := clientKey(burstAlarmPrefix, c)
	alarm, err := burstAlarmTable.Get(tx, key)
	if err != nil {
		return err
	}
	if alarm == nil || alarm.At != at {
		return mail.Failf(mail.NotFound, "no burst alarm is pending for server %s", c)
	}
	return tx.Delete(key)
}

// raiseBurstAlarm stores an alarm if the message, which profile already counts, has taken a safe server past its
// burst threshold. That happens at most once an hour, and the hour then raises the threshold (see closeHour).
func (s *Submission) raiseBurstAlarm(tx kv.Tx, now mail.Time, profile *sendProfile) (raised bool, err error) {
	count, threshold := int(profile.count), int(profile.burstThreshold(s.BurstPolicy))
	if s.BurstPolicy.MinRecipients == 0 || profile.status(now) != Safe || count <= threshold || count-s.Recipients > threshold {
		return false, nil
	}
	return true, burstAlarmTable.Put(tx, clientKey(burstAlarmPrefix, s.Client), BurstAlarm{At: now, Recipients: count, Threshold: threshold})
}

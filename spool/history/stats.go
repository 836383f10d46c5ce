package history

import (
	"encoding/binary"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// Day is a UTC day, counted from 1 January 1970.
type Day uint32

const microsPerDay = mail.Time(24 * time.Hour / time.Microsecond)

// DayOf returns the day that contains t.
func DayOf(t mail.Time) Day { return Day(max(t, 0) / microsPerDay) }

// Start returns the midnight at which d begins.
func (d Day) Start() mail.Time { return mail.Time(d) * microsPerDay }

// Counts is the number of inbound attempts for each Verdict. An attempt counts once for each account involved.
type Counts [Defer + 1]int64

// countsKey returns the key of an account's Counts for a day. An empty login selects the total, which includes the
// attempts that belong to no account.
func countsKey(d Day, login mail.Login) []byte {
	b := make([]byte, 0, len(countsPrefix)+4+len(login))
	return append(binary.BigEndian.AppendUint32(append(b, countsPrefix...), uint32(d)), login...)
}

// Counts returns the statistics of an account for one day, or of all mail if login is empty.
func (r Reader) Counts(d Day, login mail.Login) (c Counts, err error) {
	v, err := r.R.Get(countsKey(d, login))
	fields := recordReader{b: v}
	for i := range c {
		c[i] = fields.varint()
	}
	return c, err
}

// FirstCountedDay returns the oldest day that has statistics, or today if there is no earlier one.
func (r Reader) FirstCountedDay(today Day) (Day, error) {
	keys, err := kv.Keys(r.R, kv.Range{From: countsKey(0, ""), To: countsKey(today, "")}, 1)
	if len(keys) == 0 || len(keys[0]) < len(countsPrefix)+4 {
		return today, err
	}
	return Day(binary.BigEndian.Uint32(keys[0][len(countsPrefix):])), err
}

// count adds an inbound attempt to the statistics of its account and to the total.
func (w *Writer) count(a *Attempt, at mail.Time) error {
	if !w.CountVerdicts || a.Outbound || a.Verdict > Defer {
		return nil
	}
	if err := w.addCount(DayOf(at), "", a); err != nil || a.Login == "" {
		return err
	}
	return w.addCount(DayOf(at), a.Login, a)
}

func (w *Writer) addCount(d Day, login mail.Login, a *Attempt) error {
	c, err := Reader{R: w.Tx}.Counts(d, login)
	if err != nil && !kv.IsDamage(err) { // after local disk damage the count restarts, so that mail is not blocked
		return err
	}
	c[a.Verdict] += max(a.Count, 1)
	v := make([]byte, 0, 16)
	for _, n := range c {
		v = binary.AppendVarint(v, n)
	}
	return w.Tx.Set(countsKey(d, login), v)
}

// deleteCounts deletes the statistics of an account. The totals keep its share.
func (w *Writer) deleteCounts(login mail.Login) error {
	for d := Day(0); ; d++ {
		keys, err := kv.Keys(w.Tx, kv.Range{From: countsKey(d, ""), To: kv.PrefixEnd([]byte(countsPrefix))}, 1)
		if err != nil || len(keys) == 0 || len(keys[0]) < len(countsPrefix)+4 {
			return err
		}
		if d = Day(binary.BigEndian.Uint32(keys[0][len(countsPrefix):])); d > DayOf(w.Now) {
			return nil
		}
		if err := w.Tx.Delete(countsKey(d, login)); err != nil {
			return err
		}
	}
}

// expiredCounts returns the key range of the statistics for days that ended at least retention ago.
func expiredCounts(now mail.Time, retention time.Duration) kv.Range {
	return kv.Range{From: []byte(countsPrefix), To: countsKey(DayOf(now.Add(-retention)), "")}
}

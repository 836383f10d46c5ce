// Package traffic counts the mail that entered and left the queues in each minute of the last day. See [Counter].
package traffic

import (
	"encoding/binary"
	"fmt"
	"sync"

	"bsmtpd/cluster/datadir"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// flowMinutes are kept: a day.
const flowMinutes = 24 * 60

const minute = mail.Time(60_000_000)

// Counter counts how much mail came and went in each minute of the last day, for people who look.
// Each replica applies all entries, so each can count by itself; the minute is that of the entry,
// also when it is applied again after a start. What was counted is written in the same change of
// the rows as the entries, so that none counts twice and none is missed. It costs a batch of
// entries one small row, and no row of the machine.
//
//	own/flow            the minute from which on all was counted
//	own/flow<place, 2>  a minute: minute, in, out, kept, refused, as varints
//
// Rows that came from another node as a whole (cluster/install.go) say nothing of how they came about:
// then it begins anew.
type Counter struct {
	mu    sync.Mutex // guards the rest
	since int64      // minutes since 1970
	all   [flowMinutes]flowMinute
	fresh []int // places in all that are to be written
	first bool  // since is to be written
}

type flowMinute struct {
	at int64
	spool.Flow
}

// Load reads what was counted before a start.
func (f *Counter) Load(r kv.Reader, now mail.Time) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.all, f.fresh = [flowMinutes]flowMinute{}, nil
	f.since, f.first = int64(now/minute), true
	var err error
	for k, v := range r.Scan([]byte(datadir.TrafficPrefix), kv.PrefixEnd([]byte(datadir.TrafficPrefix)), &err) {
		var n [5]int64
		for i := range n {
			x, size := binary.Varint(v)
			if size <= 0 { // of another form: it is written anew
				break
			}
			n[i], v = x, v[size:]
		}
		if len(k) == len(datadir.TrafficPrefix) {
			f.since, f.first = n[0], false
			continue
		}
		if n[0] >= 0 {
			f.all[n[0]%flowMinutes] = flowMinute{n[0], spool.Flow{In: n[1], Out: n[2], Quarantined: n[3], Rejected: n[4]}}
		}
	}
	if err != nil && !kv.IsDamage(err) { // the counts behind a damaged block start again
		return fmt.Errorf("read traffic statistics: %w", err)
	}
	return nil
}

// Add counts what an entry of this time has moved.
func (f *Counter) Add(now mail.Time, moved spool.Flow) {
	at := int64(now / minute)
	place := int(at % flowMinutes)
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.since == 0 {
		f.since = at // these are the first rows there are
	}
	if moved == (spool.Flow{}) {
		return
	}
	m := &f.all[place]
	if m.at != at {
		*m = flowMinute{at: at}
	}
	m.Add(moved)
	if len(f.fresh) == 0 || f.fresh[len(f.fresh)-1] != place {
		f.fresh = append(f.fresh, place)
	}
}

// Write puts into tx what was counted since the last call.
func (f *Counter) Write(tx kv.Tx) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.fresh) == 0 {
		return nil
	}
	if f.first {
		f.first = false
		if err := tx.Set([]byte(datadir.TrafficPrefix), binary.AppendVarint(nil, f.since)); err != nil {
			return err
		}
	}
	for _, place := range f.fresh {
		m := &f.all[place]
		v := make([]byte, 0, 24)
		for _, n := range [...]int64{m.at, m.In, m.Out, m.Quarantined, m.Rejected} {
			v = binary.AppendVarint(v, n)
		}
		if err := tx.Set(binary.BigEndian.AppendUint16([]byte(datadir.TrafficPrefix), uint16(place)), v); err != nil {
			return err
		}
	}
	f.fresh = f.fresh[:0]
	return nil
}

// Minutes tells how much mail came and went, minute by minute from a time on up to now: a day, or as
// long as this node has counted.
func (f *Counter) Minutes(now mail.Time) (from mail.Time, minutes []spool.Flow) {
	f.mu.Lock()
	defer f.mu.Unlock()
	last := int64(now / minute)
	first := max(f.since, last-flowMinutes+1)
	for at := first; at <= last; at++ {
		m := f.all[at%flowMinutes]
		if m.at != at {
			m = flowMinute{}
		}
		minutes = append(minutes, m.Flow)
	}
	return mail.Time(first) * minute, minutes
}

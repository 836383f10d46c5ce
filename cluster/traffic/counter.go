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

// windowMinutes are kept: a day.
const windowMinutes = 24 * 60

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
// Rows that came from another node as a whole (cluster/snapshot_install.go) say nothing of how they came about:
// then it begins anew.
type Counter struct {
	mu         sync.Mutex // guards the rest
	since      int64      // minutes since 1970
	buckets    [windowMinutes]bucket
	dirty      []int // places in all that are to be written
	sinceDirty bool  // since is to be written
}

type bucket struct {
	minute int64
	spool.Flow
}

// Load reads what was counted before a start.
func (c *Counter) Load(r kv.Reader, now mail.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.buckets, c.dirty = [windowMinutes]bucket{}, nil
	c.since, c.sinceDirty = int64(now/minute), true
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
			c.since, c.sinceDirty = n[0], false
			continue
		}
		if n[0] >= 0 {
			c.buckets[n[0]%windowMinutes] = bucket{n[0], spool.Flow{In: n[1], Out: n[2], Quarantined: n[3], Rejected: n[4]}}
		}
	}
	if err != nil && !kv.IsDamage(err) { // the counts behind a damaged block start again
		return fmt.Errorf("read traffic statistics: %w", err)
	}
	return nil
}

// Add counts what an entry of this time has moved.
func (c *Counter) Add(now mail.Time, flow spool.Flow) {
	unixMinute := int64(now / minute)
	slot := int(unixMinute % windowMinutes)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.since == 0 {
		c.since = unixMinute // these are the first rows there are
	}
	if flow == (spool.Flow{}) {
		return
	}
	b := &c.buckets[slot]
	if b.minute != unixMinute {
		*b = bucket{minute: unixMinute}
	}
	b.Add(flow)
	if len(c.dirty) == 0 || c.dirty[len(c.dirty)-1] != slot {
		c.dirty = append(c.dirty, slot)
	}
}

// Write puts into tx what was counted since the last call.
func (c *Counter) Write(tx kv.Tx) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.dirty) == 0 {
		return nil
	}
	if c.sinceDirty {
		c.sinceDirty = false
		if err := tx.Set([]byte(datadir.TrafficPrefix), binary.AppendVarint(nil, c.since)); err != nil {
			return err
		}
	}
	for _, slot := range c.dirty {
		b := &c.buckets[slot]
		v := make([]byte, 0, 24)
		for _, n := range [...]int64{b.minute, b.In, b.Out, b.Quarantined, b.Rejected} {
			v = binary.AppendVarint(v, n)
		}
		if err := tx.Set(binary.BigEndian.AppendUint16([]byte(datadir.TrafficPrefix), uint16(slot)), v); err != nil {
			return err
		}
	}
	c.dirty = c.dirty[:0]
	return nil
}

// Minutes tells how much mail came and went, minute by minute from a time on up to now: a day, or as
// long as this node has counted.
func (c *Counter) Minutes(now mail.Time) (from mail.Time, minutes []spool.Flow) {
	c.mu.Lock()
	defer c.mu.Unlock()
	last := int64(now / minute)
	first := max(c.since, last-windowMinutes+1)
	for unixMinute := first; unixMinute <= last; unixMinute++ {
		b := c.buckets[unixMinute%windowMinutes]
		if b.minute != unixMinute {
			b = bucket{}
		}
		minutes = append(minutes, b.Flow)
	}
	return mail.Time(first) * minute, minutes
}

// Package traffic counts the mail that entered and left the queues in each minute of the last day. See [Counter].
package traffic

import (
	"encoding/binary"
	"fmt"
	"sync"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// windowMinutes is the number of minutes for which counts are kept.
const windowMinutes = 24 * 60

const minute = mail.Time(60_000_000)

// Counter counts the mail that entered and left the queues in each minute of the last day, for display.
//
// Every node applies all log entries, so each counts independently. Mail is counted in the minute of its entry's
// timestamp, even if the entry is replayed after a restart. The counts are written in the same transaction as the
// entries' changes, so each entry counts exactly once. This costs one small node-local record per batch of entries,
// and no replicated record.
//
//	own/flow           the minute since which the counts are complete
//	own/flow<slot, 2>  one minute, as varints: minute, in, out, quarantined, rejected
//
// Counting restarts after a snapshot from another node is installed (cluster/snapshot_install.go), because a
// snapshot does not show the traffic that led to it.
type Counter struct {
	mu         sync.Mutex // guards the fields below
	since      int64      // when counting started, in minutes since 1970
	buckets    [windowMinutes]bucket
	dirty      []int // indexes of the buckets that need to be written
	sinceDirty bool  // since needs to be written
}

// bucket holds the counts of one minute.
type bucket struct {
	minute int64
	spool.Flow
}

// Load replaces the counts with those saved in the state store.
func (c *Counter) Load(r kv.Reader, now mail.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.buckets, c.dirty = [windowMinutes]bucket{}, nil
	c.since, c.sinceDirty = int64(now/minute), true
	var err error
	for k, v := range r.Scan([]byte(spool.TrafficPrefix), kv.PrefixEnd([]byte(spool.TrafficPrefix)), &err) {
		var n [5]int64
		for i := range n {
			x, size := binary.Varint(v)
			if size <= 0 { // a record in another format is overwritten later
				break
			}
			n[i], v = x, v[size:]
		}
		if len(k) == len(spool.TrafficPrefix) {
			c.since, c.sinceDirty = n[0], false
			continue
		}
		if n[0] >= 0 {
			c.buckets[n[0]%windowMinutes] = bucket{n[0], spool.Flow{In: n[1], Out: n[2], Quarantined: n[3], Rejected: n[4]}}
		}
	}
	if err != nil && !kv.IsDamage(err) { // counts after a damaged block restart at zero
		return fmt.Errorf("read traffic statistics: %w", err)
	}
	return nil
}

// Add counts the traffic of a log entry whose timestamp is now.
func (c *Counter) Add(now mail.Time, flow spool.Flow) {
	unixMinute := int64(now / minute)
	slot := int(unixMinute % windowMinutes)
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.since == 0 {
		c.since = unixMinute // the state store is new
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

// Write stores in tx the counts that have changed since the last call.
func (c *Counter) Write(tx kv.Tx) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.dirty) == 0 {
		return nil
	}
	if c.sinceDirty {
		c.sinceDirty = false
		if err := tx.Set([]byte(spool.TrafficPrefix), binary.AppendVarint(nil, c.since)); err != nil {
			return err
		}
	}
	for _, slot := range c.dirty {
		b := &c.buckets[slot]
		v := make([]byte, 0, 24)
		for _, n := range [...]int64{b.minute, b.In, b.Out, b.Quarantined, b.Rejected} {
			v = binary.AppendVarint(v, n)
		}
		if err := tx.Set(binary.BigEndian.AppendUint16([]byte(spool.TrafficPrefix), uint16(slot)), v); err != nil {
			return err
		}
	}
	c.dirty = c.dirty[:0]
	return nil
}

// Minutes returns the counts for each minute up to now, and the time of the first minute. They cover one day, or
// less if this node started counting more recently.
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

// Package traffic counts the mail that entered and left the queues, by minute and by hour. See [Counter].
package traffic

import (
	"encoding/binary"
	"fmt"
	"sync"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
	"bsmtpd/spool"
)

// windowMinutes is the number of minutes for which counts are kept.
const windowMinutes = 24 * 60

const minute = mail.Time(60_000_000)

// Counter counts the mail that entered and left the queues in each minute of the last day and each hour of the
// last 30 days, for display.
//
// Every node applies all log entries, so each counts independently. Mail is counted in the minute of its entry's
// timestamp, even if the entry is replayed after a restart. The counts are written in the same transaction as the
// entries' changes, so each entry counts exactly once. This costs one small node-local record per batch of entries,
// and no replicated record.
//
//	own/flow           the minute since which the counts are complete
//	own/flow<slot, 2>  one minute, as varints: minute, in, out, quarantined, rejected
//	own/flow/hours...  see hourly
//
// Counting restarts after a snapshot from another node is installed (cluster/snapshot_install.go), because a
// snapshot does not show the traffic that led to it.
type Counter struct {
	mu         sync.Mutex // guards the fields below
	since      int64      // when counting started, in minutes since 1970
	buckets    [windowMinutes]bucket
	dirty      []int // indexes of the buckets that need to be written
	sinceDirty bool  // since needs to be written
	hours      hourly
}

// bucket holds the counts of one minute or hour.
type bucket struct {
	minute int64 // its start
	spool.Flow
}

// Load replaces the counts with those saved in the state store.
func (c *Counter) Load(r kv.Reader, now mail.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.buckets, c.dirty, c.hours = [windowMinutes]bucket{}, nil, hourly{}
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
		if n[0] < 0 {
			c.hours.load(k, n)
		} else {
			c.buckets[n[0]%windowMinutes] = bucket{n[0], spool.Flow{In: n[1], Out: n[2], Quarantined: n[3], Rejected: n[4]}}
		}
	}
	if err != nil && !kv.IsDamage(err) { // counts after a damaged block restart at zero
		return fmt.Errorf("read traffic statistics: %w", err)
	}
	c.hours.resume(c.buckets[:])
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
	c.hours.add(unixMinute, flow)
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
		if err := tx.Set([]byte(spool.TrafficPrefix), encode(c.since)); err != nil {
			return err
		}
	}
	for _, slot := range c.dirty {
		b := &c.buckets[slot]
		if err := tx.Set(slotKey(spool.TrafficPrefix, slot), encode(b.minute, b.In, b.Out, b.Quarantined, b.Rejected)); err != nil {
			return err
		}
	}
	c.dirty = c.dirty[:0]
	return c.hours.write(tx)
}

func slotKey(prefix string, slot int) []byte {
	return binary.BigEndian.AppendUint16([]byte(prefix), uint16(slot))
}

func encode(numbers ...int64) []byte {
	v := make([]byte, 0, 24)
	for _, n := range numbers {
		v = binary.AppendVarint(v, n)
	}
	return v
}

// Series returns the counts of the period that ends now, and the time at which they begin. That is later if this node
// started counting more recently. step is a minute for periods up to a day, and otherwise an hour.
func (c *Counter) Series(now mail.Time, period time.Duration) (from mail.Time, step time.Duration, counts []spool.Flow) {
	c.mu.Lock()
	defer c.mu.Unlock()
	minutes := min(int64(period/time.Minute), windowHours*hourMinutes)
	ring, width, since := c.buckets[:], int64(1), c.since
	if minutes > windowMinutes {
		ring, width, since = c.hours.buckets[:], hourMinutes, max(since, c.hours.since)
	}
	last := int64(now/minute) / width
	since = max(since, (last+1)*width-minutes)
	for i := since / width; i <= last; i++ {
		b := ring[i%int64(len(ring))]
		if b.minute != i*width {
			b = bucket{}
		}
		counts = append(counts, b.Flow)
	}
	return mail.Time(since) * minute, time.Duration(width) * time.Minute, counts
}

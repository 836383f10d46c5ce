package relay

import (
	"encoding/binary"
	"time"

	"bsmtpd/mail"
)

// Bursts says from where on a server sends far more than it ever has. The numbers travel with each
// message, as those of its plan do.
type Bursts struct {
	Least int `cbor:"1,keyasint,omitempty"` // recipients in an hour that are none, whoever sends; 0: there are no bursts
	Times int `cbor:"2,keyasint,omitempty"` // of the busiest hour of the last weeks
}

const (
	hourMicros = int64(time.Hour / time.Microsecond)
	weekMicros = 7 * 24 * hourMicros
	weeks      = 5 // that are looked back over: this one and four whole ones
)

// habit is what is read and written with each message of a server: how it is trusted, in short,
// and what it usually sends. Standing tells the rest.
type habit struct {
	unsafe bool
	since  mail.Time // of being suspect
	until  mail.Time // and its end

	doubts window // messages that were charged while it was suspect

	hour  uint32        // since 1970
	count uint32        // recipients in it
	week  uint32        // since 1970
	peaks [weeks]uint32 // the busiest hour of each, by number modulo weeks
}

func (h *habit) status(now mail.Time) Status {
	switch {
	case h.unsafe:
		return Unsafe
	case now < h.until:
		return Suspect
	}
	return Safe
}

// usual is the busiest hour that is over.
func (h *habit) usual() (most uint32) {
	for _, p := range h.peaks {
		most = max(most, p)
	}
	return most
}

// bound is how many recipients in an hour are still no burst.
func (h *habit) bound(b Bursts) uint32 { return uint32(max(b.Least, b.Times*int(h.usual()))) }

// at brings h to now. What was above the bound raises it only to there: a night of spam must not
// make the next one usual.
func (h *habit) at(now mail.Time, b Bursts) {
	hour, week := uint32(int64(now)/hourMicros), uint32(int64(now)/weekMicros)
	if hour > h.hour {
		h.note(b)
		h.hour = hour
	}
	if week >= h.week+weeks {
		h.peaks, h.week = [weeks]uint32{}, week
	}
	for ; h.week < week; h.week++ {
		h.peaks[(h.week+1)%weeks] = 0
	}
}

// note ends the hour's count.
func (h *habit) note(b Bursts) {
	peak := &h.peaks[h.week%weeks]
	*peak = max(*peak, min(h.count, h.bound(b)))
	h.count = 0
}

const habitBytes = 1 + 8 + 8 + windowBytes + 3*4 + weeks*4

func (h *habit) row() []byte {
	b := make([]byte, 1, habitBytes)
	if h.unsafe {
		b[0] = 1
	}
	b = binary.BigEndian.AppendUint64(b, uint64(h.since))
	b = binary.BigEndian.AppendUint64(b, uint64(h.until))
	b = h.doubts.appendTo(b)
	for _, n := range [...]uint32{h.hour, h.count, h.week} {
		b = binary.BigEndian.AppendUint32(b, n)
	}
	for _, n := range h.peaks {
		b = binary.BigEndian.AppendUint32(b, n)
	}
	return b
}

// readHabit reads a row; ok: there is a sound one.
func readHabit(row []byte) (h habit, ok bool) {
	if len(row) != habitBytes {
		return h, false
	}
	h.unsafe = row[0] == 1
	h.since, h.until = mail.Time(binary.BigEndian.Uint64(row[1:])), mail.Time(binary.BigEndian.Uint64(row[9:]))
	h.doubts, row = readWindow(row[17:])
	for i, n := range [...]*uint32{&h.hour, &h.count, &h.week} {
		*n = binary.BigEndian.Uint32(row[4*i:])
	}
	for i := range h.peaks {
		h.peaks[i] = binary.BigEndian.Uint32(row[12+4*i:])
	}
	return h, true
}

package relay

import (
	"encoding/binary"
	"time"

	"bsmtpd/mail"
)

// BurstPolicy says from where on a server sends far more than it ever has. The numbers travel with each
// message, as those of its plan do.
type BurstPolicy struct {
	MinRecipients int `cbor:"1,keyasint,omitempty"` // recipients in an hour that are none, whoever sends; 0: there are no bursts
	Multiplier    int `cbor:"2,keyasint,omitempty"` // of the busiest hour of the last weeks
}

const (
	hourMicros   = int64(time.Hour / time.Microsecond)
	weekMicros   = 7 * 24 * hourMicros
	historyWeeks = 5 // that are looked back over: this one and four whole ones
)

// sendProfile is what is read and written with each message of a server: how it is trusted, in short,
// and what it usually sends. Standing tells the rest.
type sendProfile struct {
	unsafe       bool
	suspectSince mail.Time // of being suspect
	suspectUntil mail.Time // and its end

	suspectWindow window // messages that were charged while it was suspect

	hour  uint32               // since 1970
	count uint32               // recipients in it
	week  uint32               // since 1970
	peaks [historyWeeks]uint32 // the busiest hour of each, by number modulo weeks
}

func (p *sendProfile) status(now mail.Time) Status {
	switch {
	case p.unsafe:
		return Unsafe
	case now < p.suspectUntil:
		return Suspect
	}
	return Safe
}

// peak is the busiest hour that is over.
func (p *sendProfile) peak() (peak uint32) {
	for _, n := range p.peaks {
		peak = max(peak, n)
	}
	return peak
}

// burstThreshold is how many recipients in an hour are still no burst.
func (p *sendProfile) burstThreshold(b BurstPolicy) uint32 {
	return uint32(max(b.MinRecipients, b.Multiplier*int(p.peak())))
}

// advance brings h to now. What was above the bound raises it only to there: a night of spam must not
// make the next one usual.
func (p *sendProfile) advance(now mail.Time, b BurstPolicy) {
	hour, week := uint32(int64(now)/hourMicros), uint32(int64(now)/weekMicros)
	if hour > p.hour {
		p.closeHour(b)
		p.hour = hour
	}
	if week >= p.week+historyWeeks {
		p.peaks, p.week = [historyWeeks]uint32{}, week
	}
	for ; p.week < week; p.week++ {
		p.peaks[(p.week+1)%historyWeeks] = 0
	}
}

// closeHour ends the hour's count.
func (p *sendProfile) closeHour(b BurstPolicy) {
	peak := &p.peaks[p.week%historyWeeks]
	*peak = max(*peak, min(p.count, p.burstThreshold(b)))
	p.count = 0
}

const profileBytes = 1 + 8 + 8 + windowBytes + 3*4 + historyWeeks*4

func (p *sendProfile) encode() []byte {
	b := make([]byte, 1, profileBytes)
	if p.unsafe {
		b[0] = 1
	}
	b = binary.BigEndian.AppendUint64(b, uint64(p.suspectSince))
	b = binary.BigEndian.AppendUint64(b, uint64(p.suspectUntil))
	b = p.suspectWindow.appendTo(b)
	for _, n := range [...]uint32{p.hour, p.count, p.week} {
		b = binary.BigEndian.AppendUint32(b, n)
	}
	for _, n := range p.peaks {
		b = binary.BigEndian.AppendUint32(b, n)
	}
	return b
}

// decodeProfile reads a row; ok: there is a sound one.
func decodeProfile(row []byte) (p sendProfile, ok bool) {
	if len(row) != profileBytes {
		return p, false
	}
	p.unsafe = row[0] == 1
	p.suspectSince, p.suspectUntil = mail.Time(binary.BigEndian.Uint64(row[1:])), mail.Time(binary.BigEndian.Uint64(row[9:]))
	p.suspectWindow, row = decodeWindow(row[17:])
	for i, n := range [...]*uint32{&p.hour, &p.count, &p.week} {
		*n = binary.BigEndian.Uint32(row[4*i:])
	}
	for i := range p.peaks {
		p.peaks[i] = binary.BigEndian.Uint32(row[12+4*i:])
	}
	return p, true
}

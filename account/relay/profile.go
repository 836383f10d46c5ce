package relay

import (
	"encoding/binary"
	"time"

	"bsmtpd/mail"
)

// BurstPolicy defines the sending rate above which a server's traffic counts as a burst. Like the Plan, it is
// carried in each message's command.
type BurstPolicy struct {
	MinRecipients int `cbor:"1,keyasint,omitempty"` // this many recipients per hour are never a burst; 0 disables detection
	Multiplier    int `cbor:"2,keyasint,omitempty"` // applied to the busiest hour of recent weeks
}

const (
	hourMicros   = int64(time.Hour / time.Microsecond)
	weekMicros   = 7 * 24 * hourMicros
	historyWeeks = 5 // the current week and four full weeks
)

// sendProfile is the per-server record that is read and written for every message. It holds a summary of the
// server's status and its usual sending rate. The details are in Reputation.
type sendProfile struct {
	unsafe       bool
	suspectSince mail.Time // start of the suspect status
	suspectUntil mail.Time // end of the suspect status

	suspectWindow window // messages to new recipients while suspect

	hour  uint32               // current hour, counted from 1970
	count uint32               // recipients in that hour
	week  uint32               // current week, counted from 1970
	peaks [historyWeeks]uint32 // recipients in each week's busiest hour, indexed by week % historyWeeks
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

// peak returns the number of recipients in the busiest completed hour.
func (p *sendProfile) peak() (peak uint32) {
	for _, n := range p.peaks {
		peak = max(peak, n)
	}
	return peak
}

// burstThreshold returns the largest number of recipients per hour that is not a burst.
func (p *sendProfile) burstThreshold(b BurstPolicy) uint32 {
	return uint32(max(b.MinRecipients, b.Multiplier*int(p.peak())))
}

// advance moves the profile to the current hour and week. A completed hour raises the peak at most to the burst
// threshold, so that one spam run does not make the next appear normal.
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

// closeHour updates the week's peak with the hour's count and resets the count.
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

// decodeProfile decodes a profile record. ok is false if the record is missing or malformed.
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

package relay

import (
	"encoding/binary"
	"hash/fnv"
	"slices"
	"strings"
	"time"

	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// People to whom a server writes are remembered for two weeks, so that those who know each other
// do not wait when it becomes suspect (R6). Each is a number of 32 bits in one of the rows of the
// server, and each row holds so many at most. Where one is full, a newcomer takes the place of the
// latest newcomer: a night of spam does not drive out those whom the server has long written to.
const (
	knownFor    = 14 * 24 * time.Hour
	knownRowsOf = 64 // rows of one server
	knownInRow  = 64 // people in each

	// MaxKnown is how many recipients a message has whose sender may know them.
	MaxKnown = 10
)

// Person is a recipient as relay.Sent names him.
type Person uint32

// PersonOf is who has an address.
func PersonOf(a mail.Address) Person {
	h := fnv.New32a()
	h.Write([]byte(strings.ToLower(string(a))))
	return Person(h.Sum32())
}

// acquaintance is a person whom a server has written to, with the days since 1970 of the first
// message and the last.
type acquaintance struct {
	who         Person
	first, last uint16
}

const acquaintanceBytes = 8

func dayOf(t mail.Time) uint16 { return uint16(int64(t) / (24 * hourMicros)) }

func knownKey(c Client, p Person) []byte {
	return append(append(serverRow(knownRows, c), 0), byte(p%knownRowsOf))
}

// readKnown leaves out whom the server has not written to for too long.
func readKnown(row []byte, today uint16) []acquaintance {
	all := make([]acquaintance, 0, len(row)/acquaintanceBytes+1)
	for ; len(row) >= acquaintanceBytes; row = row[acquaintanceBytes:] {
		a := acquaintance{Person(binary.BigEndian.Uint32(row)), binary.BigEndian.Uint16(row[4:]), binary.BigEndian.Uint16(row[6:])}
		if int(a.last)+int(knownFor/(24*time.Hour)) >= int(today) {
			all = append(all, a)
		}
	}
	return all
}

// Knows reports whether a server has long written to all of these: while it is suspect, since a
// day before that. Those of them whom it is to remember are in meets; most days there are none, so
// that the command which stores the message has little to do.
func (r Reader) Knows(c Client, now mail.Time, to []mail.Address) (all bool, meets []Person, err error) {
	if len(to) == 0 || len(to) > MaxKnown {
		return false, nil, nil
	}
	row, err := r.R.Get(serverRow(habitRows, c))
	if err != nil {
		return false, nil, err
	}
	h, _ := readHabit(row)
	today, before := dayOf(now), dayOf(now)
	if h.status(now) == Suspect {
		before = dayOf(h.since)
	}
	all = true
	for _, a := range to {
		p := PersonOf(a)
		row, err := r.R.Get(knownKey(c, p))
		if err != nil {
			return false, nil, err
		}
		known := readKnown(row, today)
		i := slices.IndexFunc(known, func(a acquaintance) bool { return a.who == p })
		all = all && i >= 0 && known[i].first < before
		if i < 0 || known[i].last != today {
			meets = append(meets, p)
		}
	}
	return all, meets, nil
}

// meet remembers that a server writes to somebody. Most days there is nothing to write.
func meet(tx kv.Tx, c Client, p Person, now mail.Time) error {
	key, today := knownKey(c, p), dayOf(now)
	row, err := tx.Get(key)
	if err != nil {
		return err
	}
	all := readKnown(row, today)
	at, latest := -1, 0
	for i, a := range all {
		if a.who == p {
			at = i
		}
		if a.first > all[latest].first {
			latest = i
		}
	}
	switch {
	case at >= 0 && all[at].last == today:
		return nil
	case at >= 0:
		all[at].last = today
	case len(all) < knownInRow:
		all = append(all, acquaintance{p, today, today})
	default:
		all[latest] = acquaintance{p, today, today}
	}
	row = make([]byte, 0, len(all)*acquaintanceBytes)
	for _, a := range all {
		row = binary.BigEndian.AppendUint32(row, uint32(a.who))
		row = binary.BigEndian.AppendUint16(binary.BigEndian.AppendUint16(row, a.first), a.last)
	}
	return tx.Set(key, row)
}
